// Who changed what, and whether that record is complete.
import { call } from '../api.js';
import { useCluster, useLoad } from '../state.js';
import { Field, html, Loading, Page, Problem, State, Table, useState } from '../ui.js';
import { filled, Filter, LimitField, limitOf, SinceField, Stamp, useOutcome, useRecordsStyle, useSince } from './records.js';

// The audit has a node's id, and people know its name.
function Resource({ resource }) {
  const node = useCluster().nodes.find((n) => n.id === resource);
  return node ? html`${node.name} <small>${resource}</small>` : resource;
}

const columns = [
  { title: 'Time', class: 'stamp', cell: (e) => html`<${Stamp} value=${e.at} />` },
  { title: 'No.', class: 'tight num', cell: (e) => e.sequence },
  { title: 'Who', class: 'word', cell: (e) => html`${e.principal}${e.from && html`<small>from ${e.from}</small>`}` },
  { title: 'What', class: 'word', cell: (e) => e.operation || e.action },
  { title: 'Of', class: 'word', cell: (e) => e.resource && html`<${Resource} resource=${e.resource} />` },
  { title: 'Outcome', class: 'word', cell: (e) => (e.outcome.length > 16 ? e.outcome : html`<${State} value=${e.outcome} tone=${{ ok: 'ok', denied: 'bad' }[e.outcome] ?? 'warn'} />`) },
];

function verdictOf({ first, last, hash, problems }) {
  if (problems?.length) return [html`<p><strong>The audit is not complete.</strong></p><ul>${problems.map((p) => html`<li>${p}</li>`)}</ul>`, 'bad'];
  if (!last) return ['The audit has no numbered entry yet.'];
  return [html`
    <p><strong>Entries ${first} to ${last} are complete.</strong> The last one has the hash <code>${hash}</code>.</p>
    <p>Keep the hash somewhere else: only that, or <code>piccolo audit export</code>, shows if root on a master writes a new chain.</p>`];
}

export default function Audit({ query }) {
  const styled = useRecordsStyle();
  const [user, app] = ['user', 'app'].map((name) => query.get(name)?.trim() ?? '');
  const limit = limitOf(query);
  const { data, error, reload } = useLoad(`/audit?${new URLSearchParams(filled(Object.entries({ user, app, since: useSince(query), limit })))}`);
  const [verdict, report] = useOutcome();
  const [check, setCheck] = useState({});
  const verify = async () => {
    if (check.busy) return;
    report(null);
    setCheck({ busy: true });
    try {
      report(...verdictOf(await call('GET', '/audit/verify')));
      setCheck({});
      reload();
    } catch (failure) {
      setCheck({ error: failure });
    }
  };
  const actions = html`<button aria-disabled=${check.busy ? 'true' : null} onClick=${verify}>Verify</button>`;
  return html`
    <${Page} title="Audit" lead="Changes and refused attempts, newest first. Verify checks that no entry is missing or was changed." actions=${actions}>
      ${verdict}
      <${Problem} error=${check.error ?? error} />
      <${Filter} page="audit">
        <${Field} label="User or key" name="user" defaultValue=${user} placeholder="Anybody" autocapitalize="none" autocomplete="off" />
        <${Field} label="App" name="app" defaultValue=${app} placeholder="Any app" autocapitalize="none" autocomplete="off" />
        <${SinceField} query=${query} />
        <${LimitField} query=${query} />
        <button type="submit" onClick=${reload}>Filter</button>
      <//>
      <div class="stack">
        <p class="muted" role="status">${data && `${data.length === limit ? 'The newest ' : ''}${data.length} ${data.length === 1 ? 'entry' : 'entries'}.`}</p>
        ${styled ? (data || !error) && html`
          <${Table} caption="Audit" columns=${columns} rows=${data && [...data].reverse()} empty="The audit has no such entry." />` : html`<${Loading} />`}
      </div>
    <//>`;
}
