// The audit log and its verification.
import { call } from '../api.js';
import { useCluster, useLoad } from '../state.js';
import { Field, html, Loading, Page, Problem, State, Table, useState } from '../ui.js';
import { filled, Filter, LimitField, limitOf, SinceField, Stamp, useOutcome, useRecordsStyle, useSince } from './records.js';

// Resource adds the node's name if the resource is a node ID.
function Resource({ resource }) {
  const node = useCluster().nodes.find((n) => n.id === resource);
  return node ? html`${node.name} <small>${resource}</small>` : resource;
}

const columns = [
  { title: 'Time', class: 'stamp', cell: (e) => html`<${Stamp} value=${e.at} />` },
  { title: 'No.', class: 'tight num', cell: (e) => e.sequence },
  { title: 'User', class: 'word', cell: (e) => html`${e.principal}${e.from && html`<small>from ${e.from}</small>`}` },
  { title: 'Operation', class: 'word', cell: (e) => e.operation || e.action },
  { title: 'Resource', class: 'word', cell: (e) => e.resource && html`<${Resource} resource=${e.resource} />` },
  { title: 'Outcome', class: 'word', cell: (e) => (e.outcome.length > 16 ? e.outcome : html`<${State} value=${e.outcome} tone=${{ ok: 'ok', denied: 'bad' }[e.outcome] ?? 'warn'} />`) },
];

function verdictOf({ first, last, hash, problems }) {
  if (problems?.length) return [html`<p><strong>The audit log failed verification.</strong></p><ul>${problems.map((p) => html`<li>${p}</li>`)}</ul>`, 'bad'];
  if (!last) return ['The audit log has no numbered entries yet.'];
  return [html`
    <p><strong>Entries ${first} to ${last} are intact.</strong> The hash of the last entry is <code>${hash}</code>.</p>
    <p>Store this hash, or the output of <code>piccolo audit export</code>, outside the cluster. Without it you cannot detect that root on a master has rewritten the log.</p>`];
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
    <${Page} title="Audit" lead="Changes and denied requests, newest first. Verify checks for missing or modified entries." actions=${actions}>
      ${verdict}
      <${Problem} error=${check.error ?? error} />
      <${Filter} page="audit">
        <${Field} label="User or key" name="user" defaultValue=${user} placeholder="Any user" autocapitalize="none" autocomplete="off" />
        <${Field} label="App" name="app" defaultValue=${app} placeholder="Any app" autocapitalize="none" autocomplete="off" />
        <${SinceField} query=${query} />
        <${LimitField} query=${query} />
        <button type="submit" onClick=${reload}>Filter</button>
      <//>
      <div class="stack">
        <p class="muted" role="status">${data && `${data.length === limit ? 'The newest ' : ''}${data.length} ${data.length === 1 ? 'entry' : 'entries'}.`}</p>
        ${styled ? (data || !error) && html`
          <${Table} caption="Audit" columns=${columns} rows=${data && [...data].reverse()} empty="No matching audit entries found." />` : html`<${Loading} />`}
      </div>
    <//>`;
}
