// Cluster events, newest first.
import { useCluster, useLoad } from '../state.js';
import { count, Field, html, link, Loading, Page, Problem, State, Table, useEffect, useRef, useState, Words } from '../ui.js';
import { filled, Filter, LimitField, limitOf, named, Select, SinceField, Stamp, useRecordsStyle, useSince } from './records.js';

const MAX_EVENTS = 1000;

// useThrottled returns value, updated at most once a second and not at all while paused.
function useThrottled(value, paused) {
  const [followed, setFollowed] = useState(value);
  const newest = useRef();
  newest.current = value;
  const behind = !paused && followed !== value;
  useEffect(() => {
    const timer = behind && setTimeout(() => setFollowed(newest.current), 1000);
    return () => clearTimeout(timer);
  }, [behind, followed]);
  return followed;
}

// An event that a master of 1.0 recorded has no severity, so no filter hides it.
const isAtLeast = (e, severity) => !severity || !e.severity || [severity, 'error'].includes(e.severity);
const isRoutine = (e) => (e.severity ?? 'info') === 'info' && ['Plan', 'Placed', 'Instance', 'Mode', 'Started'].includes(e.kind);

const repeats = (a, b) => a.data?.instance && a.node === b.node && a.data.instance === b.data?.instance && a.data.state === b.data.state;

// folded replaces each run of routine events, and the repetitions of an instance's failure, with a summary row.
// The events follow that row if one of them is in `opened`.
function folded(events, opened) {
  const runs = [];
  const continues = (a, b) => (isRoutine(a) ? isRoutine(b) : repeats(a, b));
  events.forEach((e, i) => (i > 0 && continues(events[i - 1], e) ? runs.at(-1).push(e) : runs.push([e])));
  return runs.flatMap((run) => {
    const newest = isRoutine(run[0]) ? [] : [run.shift()];
    if (run.length < 2) return [...newest, ...run];
    const open = run.some((e) => opened.includes(e.id));
    return [...newest, { id: `run ${run.at(-1).id}`, at: run[0].at, run, open }, ...(open ? run : [])];
  });
}

function columnsOf(nodes, toggle) {
  const node = (name) => (nodes.some((n) => n.name === name) ? html`<a href=${link('nodes', name)}>${name}</a>` : name ?? 'cluster');
  const summary = (row) => html`
    <button class="disclose" aria-expanded=${String(row.open)} onClick=${() => toggle(row)}>
      ${row.run.length} ${isRoutine(row.run[0]) ? 'routine' : 'similar'} events
    </button>`;
  const message = (e) => html`<${Words} text=${e.message} />${e.received_at && html`${' '}<span class="muted">(reported late)</span>`}`;
  return [
    { title: 'Time', class: 'stamp', cell: (e) => html`<${Stamp} value=${e.at} />${e.clock_untrusted && html`<small>or later: the node's clock was not synchronized</small>`}` },
    { title: 'Severity', class: 'tight', cell: (e) => e.severity && html`<${State} value=${e.severity} tone=${e.severity === 'info' ? 'idle' : null} />` },
    { title: 'Kind', class: 'tight', cell: (e) => e.kind },
    { title: 'Node', class: 'word', cell: (e) => !e.run && node(e.node) },
    { title: 'Event', class: 'message', cell: (e) => (e.run ? summary(e) : message(e)) },
  ];
}

export default function Events({ query }) {
  const styled = useRecordsStyle();
  const { nodes, events: streamed } = useCluster();
  const [paused, setPaused] = useState(false);
  const [opened, setOpened] = useState([]);
  const toggle = ({ run, open }) => setOpened(open ? opened.filter((id) => !run.some((e) => e.id === id)) : [...opened, run[0].id]);
  const [node, kind, search, severity] = ['node', 'kind', 'search', 'severity'].map((name) => query.get(name) ?? '');
  const limit = limitOf(query);
  const asked = filled(Object.entries({ node, since: useSince(query), limit: kind || search || severity ? MAX_EVENTS : limit }));
  // The stream only triggers a refetch, because the API's list also has late events in the right order.
  const { data, error } = useLoad(`/events?${new URLSearchParams(asked)}`, [useThrottled(streamed, paused)]);
  const matches = (e) => (!kind || e.kind === kind) && `${e.kind} ${e.node ?? 'cluster'} ${e.message}`.toLowerCase().includes(search.trim().toLowerCase());
  const rows = data?.map((e) => ({ ...e, id: `${e.at} ${e.node} ${e.message}` }))
    .filter((e) => matches(e) && isAtLeast(e, severity)).slice(-limit).reverse();
  const kinds = [...new Set([...(data ?? []), ...streamed].map((e) => e.kind))].sort();
  const actions = html`<button onClick=${() => setPaused(!paused)}>${paused ? 'Resume' : 'Pause'}</button>`;
  return html`
    <${Page} title="Events" lead="Cluster events, newest first." actions=${actions}>
      <${Filter} page="events">
        <${Field} label="Search" name="search" type="search" defaultValue=${search} onInput=${(e) => e.target.form.requestSubmit()} />
        <${Select} label="Severity" name="severity" options=${[['', 'Any severity'], ['warning', 'Warning or error'], ['error', 'Error']]} initial=${severity} />
        <${Select} label="Node" name="node" options=${[['', 'All nodes'], ...named(nodes)]} initial=${node} />
        <${Select} label="Kind" name="kind" options=${[['', 'All kinds'], ...kinds.map((k) => [k, k])]} initial=${kind} />
        <${SinceField} query=${query} />
        <${LimitField} query=${query} />
      <//>
      <${Problem} error=${error} />
      <div class="stack">
        <p class="muted">
          ${rows && `${rows.length === limit ? 'The newest ' : ''}${count(rows.length, 'event')}. `}
          <span role="status">${paused ? 'Paused: new events are hidden until you resume.' : 'New events appear automatically.'}</span>
        </p>
        ${styled ? (rows || !error) && html`
          <${Table} caption="Events" columns=${columnsOf(nodes, toggle)} rows=${kind || search || !rows ? rows : folded(rows, opened)}
            empty="No matching events found." />` : html`<${Loading} />`}
      </div>
    <//>`;
}
