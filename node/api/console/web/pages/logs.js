// The logs of an app, a service or a container.
import { call, lines } from '../api.js';
import { now, useCluster, useConnection } from '../state.js';
import { count, Field, html, link, Page, Problem, useEffect, useLayoutEffect, useMemo, useRef, useState, useStyle } from '../ui.js';
import { clipped, pattern, visible } from './logs-text.js';

const MAX_LINES = 1000;
const RETRY_AFTER = 3000;
const SINCE = [['', 'Any time'], ['10', '10 minutes ago'], ['60', '1 hour ago'], ['1440', '1 day ago'], ['time', 'Custom time…']];

// sourceOf extracts the log source from a query.
function sourceOf(query) {
  const names = query.get('container') ? ['node', 'container'] : ['app', 'service'];
  return query.get(names[0]) ? Object.fromEntries(names.map((name) => [name, query.get(name)]).filter(([, value]) => value)) : null;
}

// The filter is also stored in the URL, so that it survives a reload or a failover.
const filterOf = (query) => ({
  since: SINCE.find(([value]) => value === query.get('since'))?.[0] ?? '', time: query.get('time') ?? '', search: query.get('search') ?? '', follow: query.get('follow') !== '0',
  replaced: query.has('replaced'),
});

function addressOf(source, { follow, replaced, ...texts }) {
  const parts = Object.entries({ ...source, ...texts, follow: !follow && '0', replaced: replaced && '1' }).filter(([, value]) => value);
  return link('logs', parts.length > 0 && parts);
}

const nameOf = ({ app, service, node, container }) => (container ? `${container} on ${node}` : [app, service].filter(Boolean).join('/'));

/**
 * startOf returns the time from which lines are shown, or null for any time.
 * @param {{since: string, time: string}} filter
 */
function startOf({ since, time }) {
  const from = new Date(since === 'time' ? time : now() - since * 60000);
  return since && from > 0 ? from : null;
}

// pathOf returns the API path. A search requests all lines since the start time, and the page filters them.
function pathOf({ node, container, ...app }, filter) {
  const { search, follow } = filter;
  const query = new URLSearchParams({ ...app, follow: Number(follow), tail: search ? -1 : MAX_LINES });
  const from = startOf(filter);
  if (from) query.set('since', from.toISOString());
  return `${container ? `/nodes/${encodeURIComponent(node)}/containers/${encodeURIComponent(container)}` : ''}/logs?${query}`;
}

/**
 * readReplaced delivers the last output of replaced containers, like `piccolo logs --previous`.
 * @param {{app: string, service?: string}} source
 * @param {{since: string, time: string}} filter
 * @param {(line: object) => void} onLine
 * @param {AbortSignal} signal
 */
async function readReplaced({ app, ...service }, filter, onLine, signal) {
  const path = `/apps/${encodeURIComponent(app)}/previous-logs?${new URLSearchParams(service)}`;
  const none = (error) => (error.kind === 'not-found' ? [] : Promise.reject(error));
  const all = await call('GET', path, undefined, signal).catch(none);
  const from = startOf(filter);
  all.filter((line) => !from || new Date(line.time) >= from).forEach(onLine);
}

const clock = new Intl.DateTimeFormat(undefined, { month: 'short', day: 'numeric', hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23' });

function writerOf({ service, slot, container, node_name: node }) {
  return [service ? service + (slot ? `/${slot}` : '') : container, node].filter(Boolean).join('@');
}

function Line({ line: { time, stream, text, writer, hue }, found }) {
  return html`
    <div class="line ${stream}">
      <time datetime=${time}>${clock.format(new Date(time))}</time>
      ${' '}${writer && html`<span class="writer hue${hue}">${writer}</span>`}
      ${' '}<span class="text">${stream === 'piccolo' && 'piccolo: '}${found ? text.split(found).map((part, i) => (i % 2 && i < 40 ? html`<mark>${part}</mark>` : part)) : text}</span>
    </div>`;
}

// instant converts an API timestamp to a sortable string, keeping the nanoseconds that Date drops.
const instant = (time) => `${new Date(time).toISOString().slice(0, 19)}.${(/\.(\d+)/.exec(time)?.[1] ?? '').padEnd(9, '0')}`;

// newLines returns a predicate that rejects lines already received on an earlier connection.
// newest maps each container to its last timestamp and the number of lines with that timestamp.
function newLines(newest) {
  const before = structuredClone(newest);
  return ({ node, container, time }) => {
    const id = `${node}/${container}`, at = instant(time);
    const had = before.get(id), last = newest.get(id);
    if (had && (at < had.at || (at === had.at && had.lines-- > 0))) return false;
    before.delete(id);
    newest.set(id, { at, lines: last?.at === at ? last.lines + 1 : 1 });
    return true;
  };
}

const isTemporary = (error) => ['disconnected', 'unavailable'].includes(error?.kind);

// useLog reads a log, and reconnects if the connection breaks while following. Existing lines
// are kept, because they may be the last output of a lost node.
// Each row is created once, so that a new line does not re-render the others.
function useLog(source, filter) {
  const [log, setLog] = useState({ rows: [] });
  useEffect(() => {
    const abort = new AbortController();
    const found = pattern(filter.search);
    const newest = new Map(), hues = new Map();
    let kept = [], seen = 0, isNew, drawTimer, retryTimer;
    const draw = (end) => {
      clearTimeout(drawTimer);
      drawTimer = null;
      kept = kept.slice(-MAX_LINES);
      const rows = kept.map((line) => (line.row ??= html`<${Line} key=${line.key} line=${line} found=${found} />`));
      setLog({ rows, full: seen >= MAX_LINES, ...end });
    };
    let key = 0;
    const add = (line) => {
      if (line.stream !== 'piccolo' && !isNew(line)) return;
      const text = visible(line.text), at = found ? text.search(found) : 0;
      if (at < 0 && line.stream !== 'piccolo') return;
      seen++;
      const writer = source.container ? '' : writerOf(line);
      if (!hues.has(writer)) hues.set(writer, hues.size % 4);
      kept.push({ key: key++, time: line.time, stream: line.stream, text: clipped(text, at), writer, hue: hues.get(writer) });
      if (kept.length > 2 * MAX_LINES) kept = kept.slice(-MAX_LINES);
      drawTimer ??= setTimeout(draw, 200);
    };
    const read = async () => {
      isNew = newLines(newest);
      drawTimer = setTimeout(draw, 500);
      const reading = filter.replaced
        ? readReplaced(source, filter, add, abort.signal)
        : lines(pathOf(source, filter), add, abort.signal);
      const error = await reading.catch((failure) => failure);
      if (abort.signal.aborted) return;
      draw({ ended: true, error });
      if (filter.follow && isTemporary(error)) retryTimer = setTimeout(read, RETRY_AFTER);
    };
    setLog({ rows: [] });
    read();
    return () => { abort.abort(); clearTimeout(drawTimer); clearTimeout(retryTimer); };
  }, [filter]);
  return log;
}

function Log({ source, filter }) {
  const { rows, full, ended, error } = useLog(source, filter);
  const box = useRef();
  const [atEnd, setAtEnd] = useState(true);
  const toEnd = () => { box.current.scrollTop = box.current.scrollHeight; };
  useLayoutEffect(() => { if (atEnd) toEnd(); }, [rows]);
  const onScroll = ({ target: t }) => setAtEnd(t.scrollHeight - t.scrollTop - t.clientHeight < 40);
  const nothingYet = filter.search ? `No line matches “${filter.search}” so far.` : 'No lines yet.';
  const amount = !rows.length && !ended ? nothingYet : `${full ? 'The newest ' : ''}${count(rows.length, 'line')}${filter.search ? ` matching “${filter.search}”` : ''}.`;
  const state = filter.follow ? (ended ? 'The log has ended.' : 'New lines appear automatically.') : !ended && 'Reading…';
  // A stream can break while the node is reachable. If the node is unreachable, the banner reports it.
  const { lostSince } = useConnection();
  const interrupted = filter.follow && (error ? error.kind === 'disconnected' : !ended && lostSince);
  return html`
    <${Problem} error=${!interrupted && error} />
    <div class="stack">
      <div class="log" role="log" aria-live="off" aria-label="Log of ${nameOf(source)}" tabindex="0" ref=${box} onScroll=${onScroll}>${rows}</div>
      <div class="section-head log-foot">
        <p class="muted" id="log-status"><span role=${filter.follow ? null : 'status'}>${amount}</span> ${interrupted ? 'Connection lost. Reconnecting…' : !error && state}</p>
        ${!atEnd && html`<button class="small" onClick=${() => { toEnd(); box.current.focus(); }}>Go to the newest line</button>`}
      </div>
    </div>`;
}

function SourceField({ source }) {
  const { apps, containers } = useCluster();
  const groups = useMemo(() => [
    ['Apps and services', apps.flatMap((a) => [{ app: a.name }, ...a.services.map((s) => ({ app: a.name, service: s.name }))])],
    ['Containers', containers.map((c) => ({ node: c.node_name, container: c.name }))],
  ].filter(([, sources]) => sources.length), [apps, containers]);
  const value = link('logs', source);
  const option = (s) => html`<option key=${link('logs', s)} value=${link('logs', s)} selected=${link('logs', s) === value}>${nameOf(s)}</option>`;
  const listed = groups.some(([, sources]) => sources.some((s) => link('logs', s) === value));
  return html`
    <${Field} label="Source">
      <select name="source" onChange=${(e) => location.replace(e.target.value)}>
        ${!listed && (source ? option(source) : html`<option value=${value} selected>Choose…</option>`)}
        ${groups.map(([label, sources]) => html`<optgroup key=${label} label=${label}>${sources.map(option)}</optgroup>`)}
      </select>
    <//>`;
}

export default function Logs({ query }) {
  const styled = useStyle('pages/logs.css');
  const source = sourceOf(query);
  const [filter, setFilter] = useState(() => filterOf(query));
  useLayoutEffect(() => {
    if (location.hash.startsWith('#/logs')) history.replaceState(history.state, '', addressOf(source, filter));
  }, [query, filter]);
  const change = (part) => setFilter((old) => ({ ...old, ...part }));
  // Only apps keep the output of replaced containers, and it cannot be followed.
  const replaced = filter.replaced && !!source?.app;
  const applied = useMemo(() => ({ ...filter, replaced, follow: filter.follow && !replaced }), [filter, replaced]);
  const [typed, setTyped] = useState(filter.search);
  useEffect(() => {
    const timer = setTimeout(() => typed === filter.search || change({ search: typed }), 400);
    return () => clearTimeout(timer);
  }, [typed]);
  return html`
    <${Page} title="Logs" back=${source?.app && { href: link('apps', source.app), label: source.app }}>
      <div class="row log-filter">
        <${SourceField} source=${source} />
        <${Field} label="Search" name="search" type="search" autocapitalize="off" value=${typed} onInput=${(e) => setTyped(e.target.value)} />
        <${Field} label="Since">
          <select name="since" value=${filter.since} onChange=${(e) => change({ since: e.target.value })}>${SINCE.map(([value, label]) => html`<option value=${value}>${label}</option>`)}</select>
        <//>
        ${filter.since === 'time' && html`<${Field} label="Time" name="time" type="datetime-local" defaultValue=${filter.time} onChange=${(e) => change({ time: e.target.value })} />`}
        ${source?.app && html`
          <label class="follow">
            <input type="checkbox" checked=${replaced} onChange=${(e) => change({ replaced: e.target.checked })} />
            Replaced containers
          </label>`}
        <label class="follow"><input type="checkbox" name="follow" checked=${applied.follow} disabled=${replaced} onChange=${(e) => change({ follow: e.target.checked })} />Follow</label>
      </div>
      ${source ? styled && html`<${Log} key=${link('logs', source)} source=${source} filter=${applied} />` : html`<p class="empty">Choose an app, a service or a container.</p>`}
    <//>`;
}
