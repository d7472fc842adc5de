// Renders the result of a dry run, like `piccolo deploy --dry-run`.
import { html, State, Table, Words } from '../ui.js';

const tones = { starts: 'ok', stops: 'idle', replaces: 'busy', moves: 'busy', waits: 'warn' };

function verb({ from, to }) {
  if (!from) return 'starts';
  if (!to) return 'stops';
  return from === to ? 'replaces' : 'moves';
}

const steps = ({ moves, pending }) => [
  ...(moves ?? []).map((m) => ({
    change: verb(m), what: m.instance, why: m.why,
    node: [...new Set([m.from_name || m.from, m.to_name || m.to])].filter(Boolean).join(' → '),
  })),
  ...(pending ?? []).map((i) => ({ change: 'waits', what: i.id, why: i.reason })),
];

export const Notes = ({ notes }) => notes?.length > 0 && html`
  <div class="notice">
    <p><strong>Notes</strong></p>
    <ul>${notes.map((text) => html`<li><${Words} text=${text} /></li>`)}</ul>
  </div>`;

const nothing = (d) => (d.changed ? 'No instance would start, stop or move.' : `App ${d.app} is up to date: nothing would change.`);

export const Plan = ({ deployment }) => html`
  <${Table} caption="Plan" rows=${steps(deployment)} empty=${nothing(deployment)} columns=${[
    { title: 'Instance', cell: (s) => s.what },
    { title: 'Change', cell: (s) => html`<${State} value=${s.change} tone=${tones[s.change]} />` },
    { title: 'Node', cell: (s) => s.node },
    { title: 'Reason', cell: (s) => s.why && html`<${Words} text=${s.why} />` },
  ]} />`;

// ShortPlan is a compact plan for dialogs.
export function ShortPlan({ deployment }) {
  const all = steps(deployment);
  if (!all.length) return html`<p>${nothing(deployment)}</p>`;
  return html`
    <ul class="plan">
      ${all.slice(0, 8).map((s) => html`
        <li><${State} value=${s.change} tone=${tones[s.change]} /> <span>${s.what} <span class="muted">${s.node ? `on ${s.node}` : s.why}</span></span></li>`)}
      ${all.length > 8 && html`<li class="muted">… and ${all.length - 8} more</li>`}
    </ul>`;
}
