// Active alerts, silences and notification channels.
import { call } from '../api.js';
import { may, useCluster, useLoad, useSession } from '../state.js';
import { ConfirmButton, Field, html, link, Loading, Page, Problem, Section, State, Table, Time, useState, useTick, Words } from '../ui.js';
import { AddChannel, RemoveChannel } from './alerts-channel.js';
import { actionsColumn, filled, named, Select, Stamp, useOutcome, useRecordsStyle } from './records.js';

const durations = [['30m', '30 minutes'], ['1h', '1 hour'], ['2h', '2 hours'], ['8h', '8 hours'], ['24h', '1 day'], ['168h', '7 days'], ['744h', '31 days']];

// subjectOf describes the alerts that a silence matches.
function subjectOf({ alert, app, node_name: node, kind }) {
  if (alert) return `alert ${alert}`;
  return Object.entries(filled(Object.entries({ app, node, kind }))).map((part) => part.join(' ')).join(', ') || 'all alerts';
}

const nameOf = (alert) => `${alert.kind} on ${alert.app ?? alert.node_name ?? 'the cluster'}`;

// mayQuiet reports whether the session may silence an app's alerts. App-scoped roles may silence only their own apps.
const mayQuiet = (session, app) => may('alerts:write', app) && (!!app || !session.apps?.length);

// SilenceButton creates a silence. If alert is set, the form is prefilled to match it.
function SilenceButton({ alert, done }) {
  const { nodes, apps } = useCluster();
  const own = useSession().apps ?? [];
  const run = async (form) => {
    const silence = await call('POST', '/silences', filled([...form].map(([name, value]) => [name, value.trim()])));
    done(`Silence ${silence.id} created for ${subjectOf(silence)}, until ${new Date(silence.until).toLocaleString()}.`);
  };
  return html`
    <${ConfirmButton} label=${alert ? 'Silence' : 'Add a silence'} name=${alert && `Silence ${nameOf(alert)}`} title="Silence alerts" run=${run}
      effect="No notifications are sent for alerts that match all of these filters. Alerts that are still active when the silence expires are sent then.">
      <div class="row">
        <${Select} label="Node" name="node" options=${[['', 'Any node'], ...named(nodes)]} initial=${alert?.node_name} />
        <${Select} label="App" name="app" options=${own.length ? own.map((app) => [app, app]) : [['', 'Any app'], ...named(apps)]} initial=${alert?.app} />
      </div>
      <div class="row">
        <${Field} label="Kind" name="kind" defaultValue=${alert?.kind ?? ''} placeholder="Any kind (example: NodeLost)" autocapitalize="none" autocomplete="off" />
        <${Select} label="Duration" name="for" options=${durations} initial="1h" />
      </div>
      <${Field} label="Comment" name="comment" autocomplete="off" hint="Optional. Shown in the list of silences." />
    <//>`;
}

function AcknowledgeButton({ alert, done }) {
  const run = async () => {
    const { stands } = await call('POST', `/alerts/${encodeURIComponent(alert.id)}/ack`, {});
    done(`Alert ${nameOf(alert)} acknowledged.${stands ? ' It stays active until its cause is resolved, but no reminders are sent.' : ''}`);
  };
  return html`
    <${ConfirmButton} label="Acknowledge" name="Acknowledge ${nameOf(alert)}" title="Acknowledge ${nameOf(alert)}?" run=${run}
      effect="An alert about a past event is removed. Any other alert stays active until its cause is resolved, but is no longer repeated or escalated." />`;
}

function ActiveAlerts({ alerts, silences, outcome, done }) {
  const session = useSession();
  const rows = alerts.data;
  const columns = [
    { title: 'Alert', cell: (a) => html`<${Words} text=${a.message} />${a.hint && html`<small>Hint: <${Words} text=${a.hint} /></small>`}${a.silenced && html`<small><span class="tag">${a.silenced}</span></small>`}` },
    { title: 'Severity', class: 'tight', cell: (a) => html`<${State} value=${a.severity} />` },
    { title: 'Subject', class: 'word words', cell: (a) => html`${a.app ? html`<a href=${link('apps', a.app)}>${a.app}</a>` : a.node_name ? html`<a href=${link('nodes', a.node_name)}>${a.node_name}</a>` : 'cluster'}<small>${a.kind}</small>` },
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
      ${(rows || !alerts.error) && html`<${Table} caption="Active alerts" columns=${columns} rows=${rows} empty="No active alerts." />`}
    </div>`;
}

function Silences({ silences: { data, error }, outcome, done }) {
  const session = useSession();
  const end = (s) => async () => {
    await call('DELETE', `/silences/${encodeURIComponent(s.id)}`);
    done(`Silence ${s.id} ended.`);
  };
  const columns = [
    { title: 'Matches', cell: (s) => html`${subjectOf(s)}<small class="mono">${s.id}</small>` },
    { title: 'Ends', class: 'tight', cell: (s) => (s.alert ? 'with the alert' : html`<${Stamp} value=${s.until} />`) },
    { title: 'By', class: 'word', cell: (s) => s.by },
    { title: 'Comment', cell: (s) => s.comment },
    data?.some((s) => mayQuiet(session, s.app)) && actionsColumn((s) => mayQuiet(session, s.app) && html`
      <${ConfirmButton} label="End" name="End the silence for ${subjectOf(s)}" title="End the silence for ${subjectOf(s)}?" run=${end(s)}
        effect=${s.alert ? 'This removes the acknowledgment. Reminders and escalation resume.' : 'Notifications resume for matching alerts, including those that are active now.'} />`),
  ];
  return html`
    <${Section} title="Silences" actions=${may('alerts:write') && html`<${SilenceButton} done=${done} />`}>
      ${outcome}
      <${Problem} error=${error} />
      ${(data || !error) && html`<${Table} caption="Silences and acknowledgments" columns=${columns} rows=${data} empty="No silences found." />`}
    <//>`;
}

// The path of a channel's URL is often its only secret, so the page shows just the host.
const hostOf = (url) => /^[a-z]+:\/\/(?:[^/@]*@)?([^/?#]+)/i.exec(url ?? '')?.[1];

function Channels() {
  const { data, error, reload } = useLoad('/alerting');
  const [outcome, report] = useOutcome();
  const done = (text) => { report(text); reload(); };
  const test = (c) => async () => {
    report(null);
    const { channel, answer } = await call('POST', `/alerting/channels/${encodeURIComponent(c.name)}/test`, {});
    report(`Channel ${channel} accepted the notification: ${answer}`);
  };
  const columns = [
    { title: 'Name', cell: (c) => c.name },
    { title: 'Type', class: 'word', cell: (c) => c.type },
    { title: 'To', cell: (c) => c.to?.join(', ') ?? hostOf(c.url) ?? `the URL in secret ${c.secret}` },
    may('alerting:write') && actionsColumn((c) => html`
      <div class="actions">
        <${ConfirmButton} label="Test" name="Test ${c.name}" title="Test the channel ${c.name}?" run=${test(c)}
          effect="This sends a test notification to all recipients of the channel." />
        <${RemoveChannel} channel=${c} done=${done} />
      </div>`),
  ];
  return html`
    <${Section} title="Channels" actions=${may('alerting:write') && html`<${AddChannel} done=${done} />`}>
      ${outcome}
      <${Problem} error=${error} />
      ${(data || !error) && html`
        <${Table} caption="Channels" columns=${columns} rows=${data && (data.channels ?? [])}
          empty="No channels are configured, so no notifications are sent." />`}
    <//>`;
}

export default function Alerts() {
  const styled = useRecordsStyle();
  // The stream includes neither silences nor the reason an alert is suppressed, so poll for them.
  const deps = [useCluster().alerts, useTick(10000)];
  const alerts = useLoad('/alerts', deps);
  const silences = useLoad('/silences', deps);
  // Both lists share one notice, because a change in one list can invalidate a notice about the other.
  const [outcome, report] = useOutcome();
  const [changedIn, setChangedIn] = useState();
  const changes = (list) => ({
    outcome: changedIn === list && outcome,
    done(text) { setChangedIn(list); report(text); alerts.reload(); silences.reload(); },
  });
  return html`
    <${Page} title="Alerts" lead="Active alerts, errors first.">
      ${styled ? html`
        <${ActiveAlerts} alerts=${alerts} silences=${silences} ...${changes('alerts')} />
        <${Silences} silences=${silences} ...${changes('silences')} />
        ${may('alerting:read') && html`<${Channels} />`}` : html`<${Loading} />`}
    <//>`;
}
