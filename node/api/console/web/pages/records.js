// Components shared by the pages that list records.
import { now } from '../state.js';
import { actionFailures, Field, html, link, Problem, Table, useEffect, useMemo, useRef, useState, useStyle } from '../ui.js';

export const useRecordsStyle = () => useStyle('pages/records.css');

// Select is a labeled drop-down of [value, text] pairs. An unlisted initial value is added as an option.
export function Select({ label, hint, name, options, initial = options[0][0], onChange }) {
  const all = options.some(([value]) => value === initial) ? options : [...options, [initial, initial]];
  return html`
    <${Field} label=${label} hint=${hint}>
      <select name=${name} onChange=${onChange}>
        ${all.map(([value, text]) => html`<option key=${value} value=${value} selected=${value === initial}>${text}</option>`)}
      </select>
    <//>`;
}

// verbatim holds the attributes of a field whose text the browser must not correct.
export const verbatim = { autocapitalize: 'none', autocomplete: 'off', spellcheck: false };

export const named = (things) => things.map(({ name }) => [name, name]);

export const filled = (entries) => Object.fromEntries([...entries].filter(([, value]) => value));

// Filter stores its fields in the URL, so that links preserve the filter.
export function Filter({ page, children }) {
  const apply = (event) => {
    event.preventDefault();
    location.replace(link(page, filled(new FormData(event.currentTarget))));
  };
  return html`<form class="row" role="search" onSubmit=${apply} onChange=${apply}>${children}</form>`;
}

const spans = [['', 'Any time'], ['10m', '10 minutes ago', 10], ['1h', '1 hour ago', 60], ['1d', '1 day ago', 1440], ['7d', '7 days ago', 10080]];

export const SinceField = ({ query }) => html`<${Select} label="Since" name="since" options=${spans} initial=${query.get('since') ?? ''} />`;

// useSince returns the time selected in SinceField. The value is stable until the selection changes.
export function useSince(query) {
  const minutes = spans.find(([value]) => value === query.get('since'))?.[2];
  return useMemo(() => minutes && new Date(now() - minutes * 60000).toISOString(), [minutes]);
}

export const LimitField = ({ query }) => html`
  <${Select} label="Show" name="limit" options=${[['', 'Newest 100'], ['1000', 'Newest 1000']]} initial=${limitOf(query) > 100 ? '1000' : ''} />`;

export const limitOf = (query) => (query.get('limit') === '1000' ? 1000 : 100);

const clock = new Intl.DateTimeFormat(undefined, { month: 'short', day: 'numeric', hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23' });

export const Stamp = ({ value }) => html`<time datetime=${value} title=${new Date(value).toLocaleString()}>${clock.format(new Date(value))}</time>`;

// Outcome takes the focus, because the button that triggered it may have been removed.
function Outcome({ content, tone }) {
  const box = useRef();
  useEffect(() => box.current.focus(), [content]);
  return html`<div class="notice outcome ${tone}" role="status" tabindex="-1" ref=${box}>${content}</div>`;
}

/**
 * useOutcome returns a notice, and report, which shows the result of an action in that notice.
 * @returns {[notice: unknown, report: (content: unknown, tone?: string) => void]}
 */
export function useOutcome() {
  const [outcome, setOutcome] = useState();
  useEffect(() => { // an earlier success must not pass for the result of an action that has failed
    const dropSuccess = () => setOutcome((old) => (old?.tone === 'ok' ? null : old));
    actionFailures.addEventListener('failure', dropSuccess);
    return () => actionFailures.removeEventListener('failure', dropSuccess);
  }, []);
  const report = (content, tone = 'ok') => setOutcome(content && { content: typeof content === 'string' ? html`<p>${content}</p>` : content, tone });
  return [outcome && html`<${Outcome} ...${outcome} />`, report];
}

// Loaded is a Table of the result of useLoad, or its error.
export const Loaded = ({ from: { data, error }, ...table }) => html`
  <${Problem} error=${error} />${(data || !error) && html`<${Table} rows=${data} ...${table} />`}`;

// UsedBy links to apps. Other users, such as "(alerts)", are in parentheses.
export const UsedBy = ({ apps }) => (apps?.length
  ? apps.map((app, i) => html`${i > 0 && ', '}${app.startsWith('(') ? app : html`<a href=${link('apps', app)}>${app}</a>`}`)
  : html`<span class="muted">unused</span>`);

// Secret shows a text that cannot be displayed again, with a button to copy it.
export function Secret({ text, noun, children }) {
  const box = useRef();
  const [copied, setCopied] = useState('');
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      setCopied('Copied.');
    } catch {
      getSelection().selectAllChildren(box.current);
      setCopied(`Cannot access the clipboard. The ${noun} is selected: copy it manually.`);
    }
  };
  return html`
    <pre class="secret" ref=${box}>${text}</pre>
    <div class="actions"><button onClick=${copy}>Copy the ${noun}</button>${children}<span>${copied}</span></div>`;
}

// creatorColumn is the table column for the creator of a credential.
export const creatorColumn = {
  title: 'Created by',
  cell: ({ created_by: by }) => (by ? html`${by.user} <small>${by.token_id} ${by.host}</small>` : 'unknown'),
};

// actionsColumn returns a table column for buttons.
export const actionsColumn = (cell) => ({ title: 'Actions', class: 'tight', cell });
