// Node helpers shared by the overview, topology and nodes pages.
import { useCluster, useLoad } from './state.js';
import { announce, html, link, State, toneOf, useEffect, useRef, useTick } from './ui.js';

export const siteOf = (node) => node.labels?.site || 'default';
export const isLost = (node) => node.reasons.some((reason) => reason === 'Unreachable' || reason === 'HeartbeatMissed');
export const isDegraded = (node) => node.degraded?.length > 0;
export const statusOf = (node) => (isDegraded(node) ? `${node.status} (degraded)` : node.status);
export const toneOfNode = (node) => (node.status === 'Ready' && isDegraded(node) ? 'warn' : toneOf(node.status));

export function roleOf(node, leader) {
  const detail = node.name === leader ? 'leader' : node.seat !== 'voter' && node.seat;
  return detail ? `${node.role} (${detail})` : node.role;
}

// useNodes returns the watched nodes, merged with data that has to be polled: usage and degraded links.
// It announces node state changes to screen readers.
export function useNodes() {
  const { nodes, synced } = useCluster();
  const { data } = useLoad('/nodes', [useTick(5000), nodes]);
  const merged = nodes.map((node) => {
    const { usage, degraded, last_heartbeat } = data?.find((n) => n.id === node.id) ?? node;
    return { ...node, last_heartbeat, usage: isLost(node) ? null : usage, degraded: isLost(node) ? null : degraded };
  });
  const before = useRef();
  useEffect(() => {
    const states = merged.map((node) => `${node.name} is ${statusOf(node)}.`);
    const news = states.filter((state) => before.current?.includes(state) === false);
    if (news.length) announce(news.join(' '));
    if (synced) before.current = states;
  });
  return synced ? merged : undefined;
}

export const NodeLink = ({ name }) => html`<a href=${link('nodes', name)}>${name}</a>`;

export const NodeState = ({ node }) => html`<${State} value=${statusOf(node)} tone=${toneOfNode(node)} />`;

function Meter({ percent }) {
  if (!Number.isFinite(percent)) return html`<span class="muted">–</span>`;
  return html`
    <span class="meter ${percent >= 90 ? 'warn' : 'busy'}">
      <span aria-hidden="true"><span style=${{ width: `${Math.min(percent, 100)}%` }} /></span>${Math.round(percent)} %
    </span>`;
}

export const loadColumns = [
  { title: 'CPU', cell: (n) => html`<${Meter} percent=${n.usage?.cpu_percent} />` },
  { title: 'Memory', cell: (n) => html`<${Meter} percent=${(100 * n.usage?.memory_used) / n.resources.memory} />` },
  { title: 'Disk', cell: (n) => html`<${Meter} percent=${n.usage?.disk_used_percent} />` },
];
