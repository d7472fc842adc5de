// The nodes' versions and the progress of the latest upgrade.
import { call } from '../api.js';
import { may, useCluster, useLoad } from '../state.js';
import { ConfirmButton, html, link, Note, Page, Problem, Section, State, Table, Time, useTick, Words } from '../ui.js';
import { Preview } from './preview.js';

const tones = { Running: 'busy', Installing: 'busy', Done: 'ok', Paused: 'warn', Skipped: 'warn', Stopped: 'bad', Failed: 'bad' };

/** @param {{message?: string, steps: {name: string, from: string, to: string, restarts?: string[]}[]}} rollback */
const showRollback = ({ message, steps }) => html`
  ${steps.length === 0 && html`<p>No node would change.</p>`}
  ${steps.length > 0 && html`
    <ol>${steps.map(({ name, from, to, restarts }) => html`
      <li>${name}: ${from} to ${to}<${Note} text=${restarts && `restarts ${restarts.join(', ')}`} /></li>`)}
    </ol>`}
  ${message && html`<p class="notice warn"><${Words} text=${message} /></p>`}`;

function Buttons({ upgrade: { state, back, version, steps }, nodes, reload }) {
  const resumable = back && state !== 'Done';
  const mayGoBack = state !== 'Running' && !resumable && nodes.some((n) => n.version === version);
  const post = (verb) => () => call('POST', `/upgrade/${verb}`, {}).then(reload);
  const [label, effect] = state === 'Running'
    ? ['Pause', 'No further node starts its upgrade. A node that is upgrading finishes.']
    : ['Resume', 'The upgrade continues, one node at a time. A node that failed is tried again.'];
  return html`
    ${state !== 'Done' && html`<${ConfirmButton} label=${label} title="${label} the upgrade?" effect=${effect} run=${post(label.toLowerCase())} />`}
    ${mayGoBack && html`
      <${ConfirmButton} label="Go back" title="Undo the upgrade?" danger run=${post('back')}
        effect="Each upgraded node returns to its previous version, one at a time. Containers keep running, except exclusive ones.">
        <${Preview} path="/upgrade/back" body=${{}} version=${steps.map((s) => s.state).join()} show=${showRollback} />
      <//>`}`;
}

const Latest = ({ upgrade: u }) => html`
  <div class="notice ${tones[u.state]}" role="status">
    <p><strong>The ${u.back ? 'rollback from' : 'upgrade to'} ${u.version} is ${u.state.toLowerCase()}:${' '}
      ${u.steps.filter((s) => s.state === 'Done').length} of ${u.steps.length} nodes are done.</strong></p>
    ${u.message && html`<p><${Words} text=${u.message} /></p>`}
    <p>Started by ${u.by}, <${Time} value=${u.started_at} />.</p>
  </div>`;

export default function Upgrades() {
  const { nodes, synced } = useCluster();
  const { data: upgrade, error, reload } = useLoad('/upgrade', [useTick(5000)]);
  const keys = useLoad('/upgrade/keys').data;
  const step = (node) => upgrade.steps.filter((s) => s.node === node.id)
    .map((s) => html`<${State} value=${s.state} tone=${tones[s.state] ?? 'idle'} /><${Note} text="${s.from} to ${s.to}" /><${Note} text=${s.message} />`);
  return html`
    <${Page} title="Upgrades" lead="Nodes upgrade one at a time. A node that is not healthy afterward restores its old version."
      actions=${upgrade && may('upgrades:write') && html`<${Buttons} upgrade=${upgrade} nodes=${nodes} reload=${reload} />`}>
      <${Problem} error=${error?.kind !== 'not-found' && error} />
      ${upgrade && html`<${Latest} upgrade=${upgrade} />`}
      <${Table} caption="Versions" rows=${synced ? nodes : undefined} columns=${[
        { title: 'Node', cell: (n) => html`<a href=${link('nodes', n.name)}>${n.name}</a>` },
        { title: 'Version', cell: (n) => n.version },
        { title: 'Platform', cell: (n) => `${n.platform.arch}${n.platform.variant ?? ''}` },
        upgrade && { title: 'Upgrade', cell: step },
      ]} />
      <${Section} title="Start an upgrade">
        <div class="card stack">
          <p>Run this on the computer that has the release directory. The upgrade continues if you disconnect.</p>
          <pre>piccolo upgrade dist</pre>
          ${keys && html`<p><${Words} text=${keys.length
            ? `The release must be signed with a trusted key: ${keys.map((k) => `\`${k.id}\``).join(', ')}.`
            : 'This cluster trusts no release key yet. First run `piccolo upgrade trust KEYS` as root on a master.'} /></p>`}
        </div>
      <//>
    <//>`;
}
