// Components shared by all pages. Their CSS classes are in style.css.
import { html, useEffect, useLayoutEffect, useRef, useState } from './vendor/preact.js';
import { reloadWhenPossible } from './boot.js';
import { now, store, useSession } from './state.js';

export { html, useCallback, useEffect, useLayoutEffect, useMemo, useReducer, useRef, useState } from './vendor/preact.js';

let lastId = 0;
export const useId = () => useState(() => `id${++lastId}`)[0];

// announce sends text to screen readers.
export function announce(text) {
  document.getElementById('announcer').textContent = text;
}

export const focusHeading = () => document.querySelector('main h1')?.focus({ preventScroll: true });

// useTick re-renders periodically, and returns a counter to use as a dependency of useLoad.
export function useTick(milliseconds) {
  const [count, setCount] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => document.hidden || setCount((n) => n + 1), milliseconds);
    return () => clearInterval(timer);
  }, [milliseconds]);
  return count;
}

// useStyle loads a style sheet such as "pages/logs.css" once, and reports whether loading has finished.
export function useStyle(href) {
  const find = () => [...document.querySelectorAll('link[rel=stylesheet]')].find((l) => l.href === new URL(href, document.baseURI).href);
  const [loaded, setLoaded] = useState(() => !!find()?.sheet);
  useLayoutEffect(() => {
    const link = find() ?? document.head.appendChild(Object.assign(document.createElement('link'), { rel: 'stylesheet', href }));
    for (const event of ['load', 'error']) link.addEventListener(event, () => setLoaded(true));
    link.onerror = reloadWhenPossible;
  }, [href]);
  return loaded;
}

// span formats a duration in its largest unit: "40 s", "3 min".
export function span(milliseconds) {
  const s = Math.round(Math.abs(milliseconds) / 1000);
  if (s < 60) return `${s} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min`;
  return s < 172800 ? `${Math.floor(s / 3600)} h` : `${Math.floor(s / 86400)} days`;
}

// ago formats a time relative to the cluster's clock: "3 min ago", "in 2 h".
export function ago(time) {
  const then = new Date(time).getTime();
  if (!(then > 0)) return '–';
  const past = now() - then;
  if (Math.abs(past) < 5000) return 'just now';
  return past > 0 ? `${span(past)} ago` : `in ${span(past)}`;
}

// size formats a byte count in binary units.
export function size(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let unit = 0;
  for (; bytes >= 1024 && unit < units.length - 1; unit++) bytes /= 1024;
  return `${bytes.toFixed(unit && bytes < 10 ? 1 : 0)} ${units[unit]}`;
}

export const count = (n, noun) => `${n} ${noun}${n === 1 ? '' : 's'}`;

// imageName drops the digest of an image that has a tag, and shortens any other digest.
export const imageName = (image) => withoutLocalName(image).replace(/(:[^/@]+)@.*/, '$1').replace(/(?:sha256:)?([0-9a-f]{12})[0-9a-f]{52}/, '$1');

// withoutLocalName undoes the name that a pinned image has in a node's Podman, as imageref.DisplayName does.
function withoutLocalName(image) {
  const name = image.replace(/^piccolo\.internal\/(fetched\/)?/, '');
  if (name === image) return image;
  return name.replace(/^([^/]+)_(\d+)\//, '$1:$2/').replace(/:([0-9a-f]{12})$/, '@$1').replace(/-[0-9a-f]{12}$/, '');
}

// link returns the URL of a page: link('nodes', name), link('logs', {app}).
export function link(page, part) {
  if (!part) return `#/${page}`;
  return typeof part === 'string' ? `#/${page}/${encodeURIComponent(part)}` : `#/${page}?${new URLSearchParams(part)}`;
}

export function Time({ value }) {
  useTick(10000);
  const date = new Date(value);
  return date > 0 ? html`<time datetime=${date.toISOString()} title=${date.toLocaleString()}>${ago(value)}</time>` : '–';
}

// Words renders an API message, formatting text in backticks as code.
export const Words = ({ text }) => String(text ?? '').split(/`([^`]+)`/).map((part, i) => (i % 2 ? html`<code>${part}</code>` : part));

export const Note = ({ text }) => text && html`<small><${Words} text=${text} /></small>`;

// Keeps the heading focused when a page replaces its loading placeholder.
let headingHadFocus = false;

// Page renders a page's header and content. back is {href, label}; lead is a line below the title.
export function Page({ title, actions, back, lead, children }) {
  useEffect(() => { document.title = `${title} · Piccolo`; }, [title]);
  const heading = useRef();
  useLayoutEffect(() => {
    const h1 = heading.current;
    if (headingHadFocus && document.activeElement === document.body) h1.focus({ preventScroll: true });
    headingHadFocus = false;
    return () => { headingHadFocus = document.activeElement === h1; };
  }, []);
  return html`
    <div class="page-head">
      <div>
        ${back && html`<a class="back" href=${back.href}>${back.label}</a>`}
        <h1 tabindex="-1" ref=${heading}>${title}</h1>
        ${lead && html`<div class="lead">${lead}</div>`}
      </div>
      ${actions && html`<div class="actions">${actions}</div>`}
    </div>
    ${children}`;
}

export const Section = ({ title, actions, children }) => html`
  <section>
    <div class="section-head"><h2>${title}</h2>${actions && html`<div class="actions">${actions}</div>`}</div>
    ${children}
  </section>`;

// Facts lists [name, value] pairs, omitting those without a value.
export const Facts = ({ items }) => html`
  <dl class="facts">${items.filter((item) => item && (item[1] || item[1] === 0)).map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;

export const Loading = () => html`<p class="empty" aria-busy="true">Loading…</p>`;

// Table renders rows in columns [{title, cell(row), class}]; the first column is the row header. The caption is
// for screen readers only. On a phone each row is a card, and ARIA roles preserve the table semantics.
// rows is undefined while loading; rowKey(row) defaults to the row's id or name.
export function Table({ caption, columns, rows, empty, rowKey = (row, i) => row.id ?? row.name ?? i }) {
  if (!rows) return html`<${Loading} />`;
  if (!rows.length) return html`<p class="empty">${empty ?? 'None.'}</p>`;
  const shown = columns.filter(Boolean);
  return html`
    <table class="table" role="table">
      <caption class="sr-only">${caption}</caption>
      <thead role="rowgroup"><tr role="row">${shown.map((c) => html`<th role="columnheader" scope="col" class=${c.class}>${c.title}</th>`)}</tr></thead>
      <tbody role="rowgroup">${rows.map((row, i) => html`
        <tr role="row" key=${rowKey(row, i)}>${shown.map((c, n) => (n
          ? html`<td role="cell" class=${c.class} data-label=${c.title}><div>${c.cell(row)}</div></td>`
          : html`<th role="rowheader" scope="row" class=${c.class}>${c.cell(row)}</th>`))}
        </tr>`)}
      </tbody>
    </table>`;
}

const tones = {
  ok: 'ready running healthy online serving connected ok',
  warn: 'degraded warning maintenance paused rolledback suspect terminating',
  bad: 'down failing notready unhealthy backoff failed lost offline removed error nomajority away disconnected denied',
  busy: 'pending initializing pulling starting stopping deploying rollingback catchingup info',
};
export const toneOf = (value) => Object.keys(tones).find((tone) => tones[tone].split(' ').includes(String(value).toLowerCase())) ?? 'idle';

// appState returns the state to display for an app.
export const appState = (app) => (app.down && app.state === 'Degraded' ? 'Down' : app.failing ? 'Failing' : app.state);

// State renders a label with a shape and a color. tone (ok, warn, bad, busy, idle) is derived from the label by default.
export const State = ({ value, tone }) => html`<span class="state ${tone ?? toneOf(value)}">${value}</span>`;

const sentence = (text) => (/^[a-z]+ /.test(text) ? text[0].toUpperCase() + text.slice(1) : text);

// Problem renders an error thrown by call, or nothing if there is no error.
export const Problem = ({ error }) => (error ? html`
  <div class="notice bad" role="alert">
    <p><strong><${Words} text=${sentence(error.detail ?? error.message ?? String(error))} /></strong></p>
    ${error.reasons?.length > 1 && html`<ul>${error.reasons.map((reason) => html`<li><${Words} text=${reason} /></li>`)}</ul>`}
    ${error.hint && html`<p><${Words} text=${sentence(error.hint)} /></p>`}
  </div>` : null);

// Field labels its child control. Without a child, it renders an <input> with the remaining props.
export function Field({ label, hint, children, ...input }) {
  const id = useId();
  const box = useRef();
  useLayoutEffect(() => {
    const control = box.current.querySelector('input, select, textarea');
    if (!control) return;
    control.id ||= id;
    box.current.querySelector('label').htmlFor = control.id;
    if (hint) control.setAttribute('aria-describedby', `${id}-hint`);
    else control.removeAttribute('aria-describedby');
  });
  return html`
    <div class="field" ref=${box}>
      <label>${label}</label>
      ${children ?? html`<input ...${input} />`}
      ${hint && html`<small id="${id}-hint">${hint}</small>`}
    </div>`;
}

/**
 * A request cannot be taken back once it is sent. If its dialog closes first, a banner follows it to its result.
 * @typedef {{title: string, user: string, ended?: boolean, error?: object}} Action
 */
const unattended = store(/** @type {Action[]} */ ([]));

/** @param {Action} action */
const dismiss = (action) => unattended.set(unattended.get().filter((other) => other !== action));
/** @param {Action} action */
const follow = (action) => unattended.set([...new Set([...unattended.get(), action])]);

addEventListener('beforeunload', (event) => unattended.get().some((action) => !action.ended) && event.preventDefault());

// Unattended shows the actions whose dialogs have closed.
export function Unattended() {
  const { user } = useSession();
  return unattended.use().filter((action) => action.user === user).map((action) => {
    const [tone, text] = action.error ? ['bad', 'has failed.']
      : action.ended ? ['ok', 'has finished.']
        : ['busy', 'is still running. Closing its dialog did not stop it. Keep this tab open until it ends.'];
    return html`
      <div class="notice ${tone}">
        <div class="section-head">
          <p><strong>“${action.title}”</strong> ${text}</p>
          ${action.ended && html`<button class="small" onClick=${() => dismiss(action)}>Dismiss</button>`}
        </div>
        <${Problem} error=${action.error} />
      </div>`;
  });
}

// actionFailures emits "failure" whenever the action of a dialog fails.
export const actionFailures = new EventTarget();

function Confirmation({ label, title, effect, run, danger, children, onClose }) {
  const id = useId();
  const dialog = useRef();
  const user = useSession()?.user;
  const running = useRef();
  const [{ busy, error }, setProgress] = useState({});
  useLayoutEffect(() => {
    dialog.current.showModal();
    return () => running.current && follow(running.current);
  }, []);
  const submit = async (event) => {
    event.preventDefault();
    event.stopPropagation();
    if (busy) return;
    const box = dialog.current;
    const action = { title: (title ?? label).replace(/\?$/, ''), user };
    running.current = action;
    setProgress({ busy: true });
    try {
      await run(new FormData(event.target));
    } catch (failure) {
      action.error = failure;
      actionFailures.dispatchEvent(new Event('failure'));
    }
    action.ended = true;
    running.current = null;
    // A dialog that is open but no longer on the page went with its button, as when the action removes its row.
    if (!box.open || (action.error && !box.isConnected)) return follow(action);
    dismiss(action);
    if (action.error) setProgress({ error: action.error });
    else box.close();
  };
  return html`
    <dialog ref=${dialog} aria-labelledby=${id} aria-describedby="${id}-effect" onclose=${onClose}>
      <form class="stack" onSubmit=${submit}>
        <h2 id=${id}>${title ?? label}</h2>
        <div id="${id}-effect" class="stack">${typeof effect === 'string' ? html`<p><${Words} text=${effect} /></p>` : effect}</div>
        ${children}
        <${Problem} error=${error} />
        <div class="actions end">
          <button type="button" onClick=${() => dialog.current.close()}>${busy ? 'Close' : 'Cancel'}</button>
          <button type="submit" class=${danger ? 'primary danger' : 'primary'} aria-disabled=${busy ? 'true' : null}>${busy ? 'Working…' : label}</button>
        </div>
      </form>
    </dialog>`;
}

// ConfirmButton asks for confirmation, then calls run(formData). effect (text or markup) describes the
// action; children are the dialog's fields. Other props: danger, disabled, class, and name, an
// accessible name that distinguishes buttons with the same label.
export function ConfirmButton(props) {
  const [open, setOpen] = useState(false);
  const button = useRef();
  // If the action removes the focused button, move the focus to the heading.
  useLayoutEffect(() => {
    const self = button.current;
    return () => {
      if (self.parentNode?.contains(document.activeElement)) setTimeout(() => document.activeElement === document.body && focusHeading());
    };
  }, []);
  return html`
    <button type="button" ref=${button} class=${props.class ?? (props.danger ? 'danger' : null)} disabled=${props.disabled} aria-label=${props.name} aria-haspopup="dialog" onClick=${() => setOpen(true)}>${props.label}</button>
    ${open && html`<${Confirmation} ...${props} onClose=${() => setOpen(false)} />`}`;
}
