// The alerts that stand, what is silenced, and the channels that hear of alerts.
import { call } from '../api.js';
import { may, useCluster, useLoad, useSession } from '../state.js';
import { ConfirmButton, Field, html, link, Loading, Page, Problem, Section, State, Table, Time, useState, useTick, Words } from '../ui.js';
import { actionsColumn, filled, named, Select, Stamp, useOutcome, useRecordsStyle } from './records.js';

const durations = [['30m', '30 minutes'], ['1h', '1 hour'], ['2h', '2 hours'], ['8h', '8 hours'], ['24h', '1 day'], ['168h', '7 days'], ['744h', '31 days']];

// subjectOf says what a silence is for.
function subjectOf({ alert, app, node_name: node, kind }) {
  if (alert) return `alert ${alert}`;
  return Object.entries(filled(Object.entries({ app, node, kind }))).map((part) => part.join(' ')).join(', ') || 'all alerts';
}

const nameOf = (alert) => `${alert.kind} of ${alert.app ?? alert.node_name ?? 'the cluster'}`;

// mayQuiet: a role that is limited to apps may silence only the alerts of those.
const mayQuiet = (session, app) => may('alerts:write', app) && (!!app || !session.apps?.length);

// SilenceButton begins with what matches one alert, if it is given one.
function SilenceButton({ alert, done }) {
  const { nodes, apps } = useCluster();
  const own = useSession().apps ?? [];
  const run = async (form) => {
    const silence = await call('POST', '/silences', filled([...form].map(([name, value]) => [name, value.trim()])));
    done(`Silence ${silence.id} holds for ${subjectOf(silence)}, until ${new Date(silence.until).toLocaleString()}.`);
  };
  return html`
    <${ConfirmButton} label=${alert ? 'Silence' : 'Add a silence'} name=${alert && `Silence ${nameOf(alert)}`} title="Silence alerts" run=${run}
      effect="No message is sent of the alerts that match all that you choose here. What still stands at the end is sent then.">
      <div class="row">
        <${Select} label="Node" name="node" options=${[['', 'Any node'], ...named(nodes)]} initial=${alert?.node_name} />
        <${Select} label="App" name="app" options=${own.length ? own.map((app) => [app, app]) : [['', 'Any app'], ...named(apps)]} initial=${alert?.app} />
      </div>
      <div class="row">
        <${Field} label="Kind" name="kind" defaultValue=${alert?.kind ?? ''} placeholder="Any, or such as NodeLost" autocapitalize="none" autocomplete="off" />
        <${Select} label="For" name="for" options=${durations} initial="1h" />
      </div>
      <${Field} label="Comment" name="comment" autocomplete="off" hint="Optional. It is shown in the list." />
    <//>`;
}

function AcknowledgeButton({ alert, done }) {
  const run = async () => {
    const { stands } = await call('POST', `/alerts/${encodeURIComponent(alert.id)}/ack`, {});
    done(`Alert ${nameOf(alert)} is acknowledged.${stands ? ' It stands until its cause is gone, and nobody is reminded of it.' : ''}`);
  };
  return html`
    <${ConfirmButton} label="Acknowledge" name="Acknowledge ${nameOf(alert)}" title="Acknowledge ${nameOf(alert)}?" run=${run}
      effect="An alert of something that is over goes away. Another one ends with its cause, and is not repeated or escalated any more." />`;
}

function Standing({ alerts, silences, outcome, done }) {
  const session = useSession();
  const rows = alerts.data;
  const columns = [
    { title: 'Alert', cell: (a) => html`<${Words} text=${a.message} />${a.hint && html`<small>Try: <${Words} text=${a.hint} /></small>`}${a.silenced && html`<small><span class="tag">${a.silenced}</span></small>`}` },
    { title: 'Severity', class: 'tight', cell: (a) => html`<${State} value=${a.severity} />` },
    { title: 'About', class: 'word words', cell: (a) => html`${a.app ? html`<a href=${link('apps', a.app)}>${a.app}</a>` : a.node_name ? html`<a href=${link('nodes', a.node_name)}>${a.node_name}</a>` : 'cluster'}<small>${a.kind}</small>` },
    { title: 'Raised', class: 'tight', cell: (a) => html`<${Time} value=${a.raised_at} />` },
    rows?.some((a) => mayQuiet(session, a.app)) && actionsColumn((a) => mayQuiet(session, a.app) && html`
      <div class="actions">
        ${!silences.data?.some((s) => s.alert === a.id) && html`<${AcknowledgeButton} key="acknowledge" alert=${a} done=${done} />`}
        <${SilenceButton} key="silence" alert=${a} done=${done} />
      </div>`),
  ];
  return html`
    <div class="stack">
      ${outcome}
      <${Problem} error=${alerts.error} />
      ${(rows || !alerts.error) && html`<${Table} caption="Alerts that stand" columns=${columns} rows=${rows} empty="No alert stands." />`}
    </div>`;
}

function Silences({ silences: { data, error }, outcome, done }) {
  const session = useSession();
  const end = (s) => async () => {
    await call('DELETE', `/silences/${encodeURIComponent(s.id)}`);
    done(`Silence ${s.id} has ended.`);
  };
  const columns = [
    { title: 'For', cell: (s) => html`${subjectOf(s)}<small class="mono">${s.id}</small>` },
    { title: 'Ends', class: 'tight', cell: (s) => (s.alert ? 'with the alert' : html`<${Stamp} value=${s.until} />`) },
    { title: 'By', class: 'word', cell: (s) => s.by },
    { title: 'Comment', cell: (s) => s.comment },
    data?.some((s) => mayQuiet(session, s.app)) && actionsColumn((s) => mayQuiet(session, s.app) && html`
      <${ConfirmButton} label="End" name="End the silence for ${subjectOf(s)}" title="End the silence for ${subjectOf(s)}?" run=${end(s)}
        effect=${s.alert ? 'The acknowledgement is taken back: the alert is repeated and escalated again.' : 'The channels hear of these alerts again, also of those that stand now.'} />`),
  ];
  return html`
    <${Section} title="Silences" actions=${may('alerts:write') && html`<${SilenceButton} done=${done} />`}>
      ${outcome}
      <${Problem} error=${error} />
      ${(data || !error) && html`<${Table} caption="Silences and acknowledgements" columns=${columns} rows=${data} empty="Nothing is silenced." />`}
    <//>`;
}

// The path of a channel's address is often its only secret, so the page shows just the host.
const hostOf = (url) => /^[a-z]+:\/\/(?:[^/@]*@)?([^/?#]+)/i.exec(url ?? '')?.[1];

function Channels() {
  const { data, error } = useLoad('/alerting');
  const [outcome, report] = useOutcome();
  const test = (c) => async () => {
    report(null);
    const { channel, answer } = await call('POST', `/alerting/channels/${encodeURIComponent(c.name)}/test`, {});
    report(`Channel ${channel} has taken the message: ${answer}`);
  };
  const columns = [
    { title: 'Name', cell: (c) => c.name },
    { title: 'Type', class: 'word', cell: (c) => c.type },
    { title: 'To', cell: (c) => c.to?.join(', ') ?? hostOf(c.url) ?? `the address in the secret ${c.secret}` },
    may('alerting:write') && actionsColumn((c) => html`
      <${ConfirmButton} label="Test" name="Test ${c.name}" title="Test the channel ${c.name}?" run=${test(c)}
        effect="One test message is sent now, to everybody who reads this channel." />`),
  ];
  return html`
    <${Section} title="Channels">
      ${outcome}
      <${Problem} error=${error} />
      ${(data || !error) && html`
        <${Table} caption="Channels" columns=${columns} rows=${data && (data.channels ?? [])}
          empty=${html`<${Words} text="There is no channel, so nobody is told of an alert: \`piccolo alert apply\` adds one." />`} />`}
    <//>`;
}

export default function Alerts() {
  const styled = useRecordsStyle();
  // The stream tells neither of silences nor why an alert is not sent.
  const deps = [useCluster().alerts, useTick(10000)];
  const alerts = useLoad('/alerts', deps);
  const silences = useLoad('/silences', deps);
  // One notice for both lists, since a change in one can undo what was said of the other.
  const [outcome, report] = useOutcome();
  const [changedIn, setChangedIn] = useState();
  const changes = (list) => ({
    outcome: changedIn === list && outcome,
    done(text) { setChangedIn(list); report(text); alerts.reload(); silences.reload(); },
  });
  return html`
    <${Page} title="Alerts" lead="An alert stands while something is wrong. Errors come first.">
      ${styled ? html`
        <${Standing} alerts=${alerts} silences=${silences} ...${changes('alerts')} />
        <${Silences} silences=${silences} ...${changes('silences')} />
        ${may('alerting:read') && html`<${Channels} />`}` : html`<${Loading} />`}
    <//>`;
}
