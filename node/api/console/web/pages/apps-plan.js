// Renders the result of a dry run, like `piccolo deploy --dry-run`.
import { html, Problem, State, Table, useEffect, useRef, useStyle, Words } from '../ui.js';
import { visible } from './logs-text.js';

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

const Notice = ({ title, tone = '', lines }) => lines?.length > 0 && html`
  <div class="notice ${tone}">
    <p><strong>${title}</strong></p>
    <ul>${lines.map((text) => html`<li><${Words} text=${text} /></li>`)}</ul>
  </div>`;

export const Notes = ({ notes, warnings }) => html`
  <${Notice} title="Notes" lines=${notes} />
  <${Notice} title="Warnings" tone="warn" lines=${warnings} />`;

const nothing = (d) => (d.changed ? 'No instance would start, stop or move.' : `App ${d.app} is up to date: no value would change.`);

const Plan = ({ deployment }) => html`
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

const Old = ({ text }) => html`<del class="bad"><span class="sr-only">old: </span>${visible(text)}</del>`;
const New = ({ text }) => html`<ins class="ok"><span class="sr-only">new: </span>${visible(text)}</ins>`;

// Line is a line of a unified diff.
function Line({ text }) {
  if (text.startsWith('-')) return html`<${Old} text=${text.slice(1) || ' '} />`;
  if (text.startsWith('+')) return html`<${New} text=${text.slice(1) || ' '} />`;
  return html`<samp class="muted">${visible(text.replace(/^ (?=.)/, ''))}</samp>`;
}

// Diff lists changed keys with their old and new values, and changed files with their lines.
export function Diff({ changes, label = 'Changes' }) {
  useStyle('pages/deploy.css');
  return html`
    <ul class="card diff mono" aria-label=${label}>${changes.map(({ key, from, to, content, lines }) => html`
      <li>
        <strong>${visible(content ? `${key}: ${content} changed` : key)}</strong>
        ${from !== undefined && html`<${Old} text=${from} />`}
        ${to !== undefined && html`<${New} text=${to} />`}
        ${lines?.split('\n').map((text) => html`<${Line} text=${text} />`)}
      </li>`)}
    </ul>`;
}

// notesOf returns the notes that are not warnings. Only the plan shows them.
function notesOf({ notes, warnings, deployment }) {
  const all = new Set([...(notes ?? []), ...(deployment.notes ?? [])]);
  return [...all].filter((note) => !warnings?.includes(note));
}

// reviewedChoices returns the choices for deploying a plan. It may undo changes only if the plan has said so.
export const reviewedChoices = ({ plan, choices }) => ({ ...choices, undo: plan.undone?.length > 0 });

// addChoices adds the user's decisions to the query of an upload, and returns the query.
export function addChoices(query, { conflicts, remove = [], undo } = {}) {
  if (undo) query.set('undo', 'true');
  if (conflicts) query.set('conflicts', conflicts);
  for (const path of remove) query.append('remove_files', path);
  return query;
}

// conflictHint replaces the API's hint, which names the flags of `piccolo deploy`.
const conflictHint = 'Keep the node’s version of these files, or overwrite it, which moves it to an old copy.';

// Review shows a dry run with the button that deploys it, or the reason why the file was refused.
// It calls choose(choices) for a plan with other decisions about writable files.
export function Review({ outcome: { plan, busy, error, quotes, choices }, deploy, choose }) {
  const option = (label, more) => html`
    <button type="button" onClick=${() => busy || choose({ ...choices, ...more })}>${label}</button>`;
  const heading = useRef();
  useEffect(() => heading.current?.focus(), [plan]);
  useEffect(() => document.querySelector('#refusal')?.scrollIntoView({ block: 'nearest' }), [error]);
  if (error) {
    const isConflict = error.hint?.includes('--keep-files');
    return html`
      <div class="stack" id="refusal">
        <${Problem} error=${isConflict ? { ...error, hint: conflictHint } : error} />
        ${isConflict && html`
          <div class="actions">
            ${option('Keep the node’s files', { conflicts: 'keep' })}
            ${option('Overwrite the node’s files', { conflicts: 'overwrite' })}
          </div>`}
        ${quotes?.length > 0 && html`<pre>${quotes.map(([place, line]) => `${place}  ${line}`).join('\n')}</pre>`}
      </div>`;
  }
  if (!plan) return null;
  const { app, missing } = plan.deployment;
  const diff = plan.deployment.summary ?? plan.deployment.diff;
  const lack = missing?.length > 0 && {
    detail: `App ${app} requires secrets or configs that do not exist: ${missing.join(', ')}.`,
    hint: 'Add them on the page Secrets and configs, then return here and show the plan again. Your files are kept.',
  };
  return html`
    <section>
      <h2 tabindex="-1" ref=${heading} id="plan">Plan for ${app}</h2>
      ${diff?.length > 0 && html`<${Diff} changes=${diff} />`}
      <${Plan} deployment=${plan.deployment} />
      <${Notes} notes=${notesOf(plan)} warnings=${plan.warnings} />
      ${lack ? html`
        <${Problem} error=${lack} />
        <div class="actions"><a class="button" href="#/secrets">Open Secrets and configs</a></div>` : html`
        <div class="actions">
          <button class="primary" aria-disabled=${busy ? 'true' : null} onClick=${() => busy || deploy()}>${busy ? 'Deploying…' : `Deploy ${app}`}</button>
          ${plan.removable?.map((path) => option(`Also remove old files: ${path}`, { remove: [...(choices?.remove ?? []), path] }))}
          <span class="muted">Nothing has changed yet. Instances that are not in the plan keep running.</span>
        </div>`}
    </section>`;
}
