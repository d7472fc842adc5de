// An app's revisions, and the differences between any two of them.
import { may, useLoad } from '../state.js';
import { html, imageName, link, Loading, Problem, Section, State, Time, useState } from '../ui.js';
import { appPath, RollBack } from './apps-changes.js';
import { Diff } from './apps-plan.js';
import { actionsColumn, Loaded, Select } from './records.js';

/** @param {{path: string, change: string, lines?: string}} file */
const describeFile = ({ path, change, lines }) => ({ key: change === 'edited' ? path : `${path} (${change})`, lines });

function Compare({ app, numbers, from }) {
  const [pair, setPair] = useState({ from, to: numbers[0] });
  const { data, error } = useLoad(`${appPath(app.name)}/diff?${new URLSearchParams(pair)}`);
  const files = useLoad(may('configs:read', app.name) && `${appPath(app.name)}/project/diff?${new URLSearchParams(pair)}`);
  const choice = (name, label) => html`
    <${Select} label=${label} options=${numbers.map((n) => [n, `Revision ${n}`])} initial=${pair[name]} onChange=${(e) => setPair({ ...pair, [name]: e.target.value })} />`;
  const changes = data?.summary ?? data?.changes;
  return html`
    <${Section} title="Compare">
      <div class="row">${choice('from', 'From')}${choice('to', 'To')}</div>
      <${Problem} error=${error} />
      ${!data && !error && html`<${Loading} />`}
      ${changes?.length > 0 && html`<${Diff} changes=${changes} />`}
      ${changes?.length === 0 && html`<p class="empty">No value differs${may('configs:read') ? '' : ' that your role can see'}.</p>`}
      <${Problem} error=${files.error?.kind !== 'not-found' && files.error} />
      ${files.data?.length > 0 && html`
        <h3>Changed files</h3>
        <${Diff} label="Changed files" changes=${files.data.map(describeFile)} />`}
    <//>`;
}

export function Revisions({ app, revisions, onDone }) {
  const role = (r) => (r.revision === app.running_revision ? (r.revision === app.revision ? 'current' : 'last healthy') : r.revision === app.revision && 'desired');
  const buttons = (r) => html`
    <div class="actions">
      <a class="button" href="${link('apps', app.name)}?tab=compose&revision=${r.revision}" aria-label="File of revision ${r.revision}">File</a>
      ${r.revision !== app.revision && !r.failed && html`<${RollBack} app=${app} spec=${r} onDone=${onDone} />`}
    </div>`;
  const numbers = revisions.data?.map((r) => String(r.revision));
  return html`
    ${numbers?.length > 1 && html`<${Compare} key=${numbers[0]} app=${app} numbers=${numbers} from=${String(revisions.data.find((r, i) => i && !r.failed)?.revision ?? numbers[1])} />`}
    <${Section} title="History">
      <${Loaded} from=${revisions} caption="Revisions" rowKey=${(r) => r.revision} columns=${[
        { title: 'Revision', class: 'nowrap', cell: (r) => html`${r.revision} ${role(r) && html`<span class="tag">${role(r)}</span>`} ${r.failed && html`<${State} value="failed" />`}` },
        { title: 'Reason', cell: (r) => r.reason },
        { title: 'Created', cell: (r) => html`<${Time} value=${r.created_at} /> <span class="muted">by ${r.by}</span>` },
        { title: 'Images', cell: (r) => [...new Set(r.services.map((s) => imageName(s.spec.image).split('/').pop()))].join(', ') },
        may('apps:write', app.name) && actionsColumn(buttons),
      ]} />
    <//>`;
}
