import { call } from '../api.js';
import { may, mayEnter, useCluster, useLoad } from '../state.js';
import { ConfirmButton, count, Facts, html, imageName, link, Loading, Page, Problem, Section, size, span, State, Table, Time, Words } from '../ui.js';
import { isLost, loadColumns, NodeLink, NodeState, roleOf, siteOf, useNodes } from '../boards.js';
import { Usage } from '../chart.js';
import { Join } from './nodes-join.js';

const back = { href: '#/nodes', label: 'Nodes' };

function List({ nodes, site }) {
  const { status, containers } = useCluster();
  const rows = nodes?.filter((node) => !site || siteOf(node) === site);
  const severalSites = new Set(rows?.map(siteOf)).size > 1;
  return html`
    <${Page} title=${site ? `Nodes at site ${site}` : 'Nodes'} back=${site && { href: '#/topology', label: 'Topology' }}
      actions=${may('tokens:write') && html`<a class="button primary" href="#/nodes?add">Add a board</a>`}>
      <${Table} caption="Nodes" rows=${rows} empty="No nodes found." columns=${[
        { title: 'Name', cell: (n) => html`<${NodeLink} name=${n.name} /> <small>${n.ip}</small>` },
        { title: 'State', cell: (n) => html`<${NodeState} node=${n} /> <small>${n.reasons.join(', ')}</small>` },
        { title: 'Role', cell: (n) => roleOf(n, status?.self.leader) },
        severalSites && { title: 'Site', cell: siteOf },
        ...loadColumns,
        { title: 'Running', class: 'num', cell: (n) => (isLost(n) ? '–' : containers.filter((c) => c.node === n.id && c.state === 'running').length) },
      ]} />
    <//>`;
}

// DrainEffect shows the master's preview of a drain.
function DrainEffect({ node }) {
  const { data: steps, error } = useLoad(`/nodes/${encodeURIComponent(node.id)}/drain`);
  const describe = (s) => `${s.app}/${s.service}${s.to_name ? ` to ${s.to_name}` : ''}${s.why ? `: ${s.why}` : ''}`;
  const item = (action, title) => {
    const lines = [...new Set(steps?.filter((s) => s.action === action).map(describe))];
    return lines.length > 0 && html`
      <li><strong>${title}:</strong><ul>${lines.map((line) => html`<li><${Words} text=${line} /></li>`)}</ul></li>`;
  };
  return html`
    <p>${node.name} enters maintenance and receives no instances until you resume it.</p>
    ${error && html`<${Problem} error=${error} />`}
    <ul>
      ${steps?.length === 0 && html`<li>No instances are running on this node.</li>`}
      ${item('moves', 'Moves to other nodes')}
      ${item('stays', 'Cannot move, and keeps running here')}
      ${item('stops', 'Stops, and keeps its data')}
      ${node.role === 'master' && html`<li>The node remains a master.</li>`}
      <li>Containers started directly with Podman keep running.</li>
    </ul>`;
}

// DrainStatus shows the master's status of a drain.
function DrainStatus({ node }) {
  const path = node.status === 'Maintenance' && !isLost(node) && may('apps:read') && `/nodes/${encodeURIComponent(node.id)}/drain/status`;
  const { data } = useLoad(path, [useCluster().instances]);
  if (!data) return null;
  const text = { moving: 'Instances are still moving or stopping.', done: 'The node is drained.' }[data.state]
    ?? `The node is not drained: ${data.reason}. Hint: ${data.hint}`;
  return html`<div class="notice ${data.state === 'stuck' ? 'warn' : ''}"><p><${Words} text=${text} /></p></div>`;
}

// MovedAway lists the instances that the masters have moved since the node entered maintenance.
function MovedAway({ node }) {
  const { instances } = useCluster();
  const drained = node.status === 'Maintenance' && may('events:read');
  const { data } = useLoad(drained && `/events?${new URLSearchParams({ since: node.status_since })}`, [instances]);
  const moves = data?.filter((e) => e.data?.moved_from === node.id);
  if (!moves?.length) return null;
  const name = ({ data: { moved_instance: id } }) => {
    const i = instances.find((other) => other.id === id);
    return i ? html`<a href=${link('apps', i.app)}>${i.app}/${i.service}/${i.slot}</a>` : id;
  };
  return html`
    <${Section} title="Moved away">
      <${Table} caption="Instances that left ${node.name}" rows=${moves} columns=${[
        { title: 'Instance', cell: name },
        { title: 'Moved to', cell: (e) => html`<${NodeLink} name=${e.node} />` },
        { title: 'When', cell: (e) => html`<${Time} value=${e.at} />` },
      ]} />
    <//>`;
}

// StatusButton offers the one transition that the node's state allows. It is a single button so that it keeps the focus.
function StatusButton({ node }) {
  const change = {
    Pending: { label: 'Approve', to: 'Initializing', effect: `${node.name} at ${node.ip} joins the cluster and can receive instances and their secrets.` },
    Maintenance: { label: 'Resume', to: 'Ready', effect: `${node.name} leaves maintenance and can receive instances again. Stopped instances that are bound to this node restart.` },
  }[node.status] ?? { label: 'Drain', to: 'Maintenance', effect: html`<${DrainEffect} node=${node} />` };
  if (!may('nodes:write') || ['Initializing', 'Terminating'].includes(node.status)) return null;
  return html`<${ConfirmButton} label=${change.label} title="${change.label} ${node.name}?" effect=${change.effect}
    run=${() => call('PATCH', `/nodes/${encodeURIComponent(node.id)}`, { status: change.to })} />`;
}

const Reject = ({ node }) => node.status === 'Pending' && may('nodes:write') && html`
  <${ConfirmButton} label="Reject" title="Reject ${node.name}?" danger
    effect="${node.name} at ${node.ip} will not join the cluster. If you do not recognize this board, revoke its join token with \`piccolo token ls\` and \`piccolo token rm\`."
    run=${() => call('DELETE', `/nodes/${encodeURIComponent(node.id)}`).then(() => location.replace(back.href))} />`;

function Troubles({ node }) {
  const { status, alerts } = useCluster();
  const advice = status?.advice.filter((line) => line.startsWith(`${node.name} is `)) ?? [];
  const repeatsAdvice = (alert) => alert.kind === 'NodeLost' && advice.some((line) => line.endsWith(alert.hint));
  const others = [
    ...(node.degraded ?? []).map((l) => `${l.from} cannot reach ${l.to}, although both are up: check the network and firewalls between them.`),
    ...alerts.filter((a) => a.node === node.id && !repeatsAdvice(a)).map((a) => (a.hint ? `${a.message}. Hint: ${a.hint}` : a.message)),
    node.apply_error,
  ].filter(Boolean);
  if (!advice.length && !others.length) return null;
  return html`<div class="notice ${node.status === 'NotReady' ? 'bad' : 'warn'}">${[...advice, ...others].map((line) => html`<p><${Words} text=${line} /></p>`)}</div>`;
}

// toolsColumn links to a container's logs and terminal. describe(row) returns {container, app, running}.
const toolsColumn = (node, describe) => (may('logs:read') || may('containers:exec')) && {
  title: 'Open',
  cell(row) {
    const { container, app, running } = describe(row);
    const tool = (label, page) => html`<a class="button" href=${link(page, { node: node.name, container })} aria-label="${label} of ${container}">${label}</a>`;
    if (isLost(node) || !container) return null;
    return html`<div class="actions">${may('logs:read', app) && tool('Logs', 'logs')}${running && mayEnter(app) && tool('Terminal', 'terminal')}</div>`;
  },
};

function Work({ node, instances }) {
  const others = useCluster().containers.filter((c) => c.node === node.id && !instances.some((i) => i.id === c.name));
  return html`
    <${Section} title="Instances">
      <${Table} caption="Instances on ${node.name}" rows=${instances} empty="No instances on this node." columns=${[
        { title: 'Instance', cell: (i) => html`<a href=${link('apps', i.app)}>${i.app}/${i.service}${i.slot === node.id ? '' : `/${i.slot}`}</a> <small>${imageName(i.image)}</small>` },
        { title: 'State', cell: (i) => html`<${State} value=${i.state} /> <small><${Words} text=${i.reason} /></small>` },
        { title: 'Since', cell: (i) => html`<${Time} value=${i.since} />` },
        { title: 'Restarts', class: 'num', cell: (i) => i.restarts },
        toolsColumn(node, (i) => ({ container: i.container && i.id, app: i.app, running: ['Running', 'Healthy', 'Unhealthy'].includes(i.state) })),
      ]} />
    <//>
    ${others.length > 0 && html`<${Section} title="Other containers">
      <${Table} caption="Other containers on ${node.name}" rows=${others} columns=${[
        { title: 'Container', cell: (c) => html`${c.name} <small>${imageName(c.image)}</small>` },
        { title: 'State', cell: (c) => html`<${State} value=${c.state} tone=${c.as_of && 'idle'} /> <small>${c.as_of ? html`as of <${Time} value=${c.as_of} />` : c.state === 'exited' ? `exit code ${c.exit_code}` : c.health}</small>` },
        { title: 'Ports', cell: (c) => c.ports.map((p) => `${p.host_port}:${p.container_port}/${p.protocol}`).join(', ') || null },
        toolsColumn(node, (c) => ({ container: c.name, app: c.labels?.['io.piccolo.app'], running: c.state === 'running' })),
      ]} />
    <//>`}`;
}

function Disks({ node }) {
  const { data } = useLoad(!isLost(node) && node.usage && `/nodes/${encodeURIComponent(node.id)}/storage`);
  const faults = (d) => [
    d.file_system_errors && count(d.file_system_errors, 'file system error'), d.io_errors && count(d.io_errors, 'I/O error'),
    d.offline && 'offline', d.worn_out && 'worn out',
  ].filter(Boolean).join(', ');
  if (!data) return null;
  return html`
    <${Section} title="Disks">
      <${Table} caption="Disks of ${node.name}" rows=${data.disks} empty="No disks found." columns=${[
        { title: 'Device', cell: (d) => html`${d.device} <small>${d.model}</small>` },
        { title: 'Kind', cell: (d) => d.kind },
        { title: 'Mounted at', cell: (d) => html`${d.mount ?? 'not mounted'} <small>${d.storage && 'holds the storage'}</small>` },
        { title: 'Size', class: 'num', cell: (d) => size(d.size) },
        { title: 'Used', class: 'num', cell: (d) => d.mount && size(d.used ?? 0) },
        data.disks.some((d) => d.wear) && { title: 'Wear', class: 'num', cell: (d) => d.wear && `up to ${d.wear}%` },
        { title: 'Errors', cell: (d) => faults(d) || 'none reported' },
      ]} />
    <//>`;
}

function About({ node }) {
  const { platform, resources, usage } = node;
  const labels = Object.entries(node.labels ?? {});
  return html`
    <div class="card"><${Facts} items=${[
      ['Address', node.ip],
      ['Site', html`<a href=${link('nodes', { site: siteOf(node) })}>${siteOf(node)}</a>${node.link && ` (${node.link})`}`],
      ['Labels', labels.length ? html`<div class="row">${labels.map(([key, value]) => html`<span class="tag">${key}=${value}</span>`)}</div>` : 'none'],
      ['Role', node.role_reason],
      ['Hardware', [platform.model, `${count(resources.cpu, 'CPU')}, ${size(resources.memory * 2 ** 20)} memory, ${resources.disk} GB disk`].filter(Boolean).join(': ')],
      ['System', `${platform.os}/${platform.arch}${platform.variant ?? ''} ${platform.kernel ?? ''}`],
      ['Uptime', usage && span(1000 * usage.uptime_seconds)],
      ['Version', node.version],
      ['Last heartbeat', node.last_heartbeat && html`<${Time} value=${node.last_heartbeat} />`],
      [node.status === 'Pending' ? 'Join requested' : 'Joined', html`<${Time} value=${node.created_at} />`],
    ]} /></div>`;
}

function One({ id, nodes }) {
  const cluster = useCluster();
  const node = nodes?.find((n) => n.name === id || n.id === id) ?? nodes?.find((n) => n.former_names?.includes(id));
  if (!node) {
    const error = { detail: 'node not found', hint: 'the node may have been removed: see the Nodes page' };
    return html`<${Page} title=${id} back=${back}>${nodes ? html`<${Problem} error=${error} />` : html`<${Loading} />`}<//>`;
  }
  const instances = cluster.instances.filter((i) => i.node === node.id);
  const facts = [roleOf(node, cluster.status?.self.leader), ...node.reasons].join(' · ');
  return html`
    <${Page} title=${node.name} back=${back} actions=${html`<${StatusButton} node=${node} /><${Reject} node=${node} />`}
      lead=${html`<${NodeState} node=${node} /> ${facts} · changed <${Time} value=${node.status_since} />`}>
      <${Troubles} node=${node} />
      <${DrainStatus} node=${node} />
      <${MovedAway} node=${node} />
      <${Section} title="Usage"><${Usage} node=${node} /><//>
      <${Work} node=${node} instances=${instances} />
      <${Disks} node=${node} />
      <${Section} title="About"><${About} node=${node} /><//>
    <//>`;
}

export default function Nodes({ id, query }) {
  const nodes = useNodes();
  if (query.has('add') && may('tokens:write')) return html`<${Join} nodes=${nodes} back=${back} />`;
  return id ? html`<${One} id=${id} nodes=${nodes} />` : html`<${List} nodes=${nodes} site=${query.get('site')} />`;
}
