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

function columnsOf(nodes) {
  const node = (name) => (nodes.some((n) => n.name === name) ? html`<a href=${link('nodes', name)}>${name}</a>` : name ?? 'cluster');
  return [
    { title: 'Time', class: 'stamp', cell: (e) => html`<${Stamp} value=${e.at} />${e.clock_untrusted && html`<small>or later: the node's clock was not synchronized</small>`}` },
    { title: 'Kind', class: 'tight', cell: (e) => e.kind },
    { title: 'Node', class: 'word', cell: (e) => node(e.node) },
    {
      title: 'Event',
      cell: (e) => html`${['warning', 'error'].includes(e.severity) && html`<${State} value=${e.severity} />${' '}`}<${Words} text=${e.message} />${e.received_at && html`${' '}<span class="muted">(reported late)</span>`}`,
    },
  ];
}

export default function Events({ query }) {
  const styled = useRecordsStyle();
  const { nodes, events: streamed } = useCluster();
  const [paused, setPaused] = useState(false);
  const [node, kind, search] = ['node', 'kind', 'search'].map((name) => query.get(name) ?? '');
  const limit = limitOf(query);
  const asked = filled(Object.entries({ node, since: useSince(query), limit: kind || search ? MAX_EVENTS : limit }));
  // The stream only triggers a refetch, because the API's list also has late events in the right order.
  const { data, error } = useLoad(`/events?${new URLSearchParams(asked)}`, [useThrottled(streamed, paused)]);
  const matches = (e) => (!kind || e.kind === kind) && `${e.kind} ${e.node ?? 'cluster'} ${e.message}`.toLowerCase().includes(search.trim().toLowerCase());
  const rows = data?.filter(matches).slice(-limit).reverse();
  const kinds = [...new Set([...(data ?? []), ...streamed].map((e) => e.kind))].sort();
  const actions = html`<button onClick=${() => setPaused(!paused)}>${paused ? 'Resume' : 'Pause'}</button>`;
  return html`
    <${Page} title="Events" lead="Cluster events, newest first." actions=${actions}>
      <${Filter} page="events">
        <${Field} label="Search" name="search" type="search" defaultValue=${search} onInput=${(e) => e.target.form.requestSubmit()} />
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
          <${Table} caption="Events" columns=${columnsOf(nodes)} rows=${rows} rowKey=${(e, i) => rows.length - i} empty="No matching events found." />` : html`<${Loading} />`}
      </div>
    <//>`;
}
