import { call } from '../api.js';
import { may, mayEnter, useCluster, useLoad } from '../state.js';
import { ConfirmButton, count, Facts, html, link, Loading, Page, Problem, Section, size, span, State, Table, Time, useTick, Words } from '../ui.js';
import { isLost, loadColumns, NodeLink, NodeState, roleOf, siteOf, useNodes } from '../boards.js';
import { Chart } from '../chart.js';

const back = { href: '#/nodes', label: 'Nodes' };

function List({ nodes, site }) {
  const { status, containers } = useCluster();
  const rows = nodes?.filter((node) => !site || siteOf(node) === site);
  const severalSites = new Set(rows?.map(siteOf)).size > 1;
  return html`
    <${Page} title=${site ? `Nodes at site ${site}` : 'Nodes'} back=${site && { href: '#/topology', label: 'Topology' }}>
      <${Table} caption="Nodes" rows=${rows} empty="No node is there." columns=${[
        { title: 'Name', cell: (n) => html`<${NodeLink} name=${n.name} /> <small>${n.ip}</small>` },
        { title: 'State', cell: (n) => html`<${NodeState} node=${n} /> <small>${n.reasons.join(', ')}</small>` },
        { title: 'Role', cell: (n) => roleOf(n, status?.self.leader) },
        severalSites && { title: 'Site', cell: siteOf },
        ...loadColumns,
        { title: 'Running', class: 'num', cell: (n) => (isLost(n) ? '–' : containers.filter((c) => c.node === n.id && c.state === 'running').length) },
      ]} />
    <//>`;
}

// DrainEffect says what maintenance does to the instances that are on the node now.
function DrainEffect({ node, nodes, instances }) {
  const volumes = useLoad('/volumes').data ?? [];
  const bound = (i) => i.slot === node.id || volumes.some((v) => v.node === node.id && !v.floating && v.used_by?.includes(i.id));
  const working = instances.filter((i) => !['Stopped', 'Failed'].includes(i.state));
  const names = (list) => [...new Set(list.map((i) => `${i.app}/${i.service}`))].join(', ');
  const [stopping, moving] = [working.filter(bound), working.filter((i) => !bound(i))];
  const elsewhere = nodes.some((n) => n.id !== node.id && n.status === 'Ready');
  return html`
    <p>${node.name} goes into maintenance and gets no work until you resume it.</p>
    <ul>
      ${!working.length && html`<li>No instance of an app runs on it now.</li>`}
      ${moving.length > 0 && html`<li>${elsewhere
        ? html`<strong>Moves to other nodes:</strong> ${names(moving)}. What is pinned to this node stops instead.`
        : html`<strong>Has nowhere to go,</strong> since no other node is Ready: ${names(moving)}.`}</li>`}
      ${stopping.length > 0 && html`<li><strong>Stops here,</strong> since it has a volume here or runs once on each node: ${names(stopping)}. Its data stay.</li>`}
      ${node.role === 'master' && html`<li>It stays a master.</li>`}
      <li>Containers that you started yourself with Podman go on running.</li>
    </ul>`;
}

// StatusButton offers the one change that the node's state allows. It stays one button, so that it keeps the focus.
function StatusButton({ node, nodes, instances }) {
  const change = {
    Pending: { label: 'Approve', to: 'Initializing', effect: `${node.name} at ${node.ip} becomes a member of the cluster, and gets work and the secrets of that work.` },
    Maintenance: { label: 'Resume', to: 'Ready', effect: `${node.name} leaves maintenance and gets work again. What stopped because it is bound to this node starts again.` },
  }[node.status] ?? { label: 'Drain', to: 'Maintenance', effect: html`<${DrainEffect} node=${node} nodes=${nodes} instances=${instances} />` };
  if (!may('nodes:write') || ['Initializing', 'Terminating'].includes(node.status)) return null;
  return html`<${ConfirmButton} label=${change.label} title="${change.label} ${node.name}?" effect=${change.effect}
    run=${() => call('PATCH', `/nodes/${encodeURIComponent(node.id)}`, { status: change.to })} />`;
}

const Refuse = ({ node }) => node.status === 'Pending' && may('nodes:write') && html`
  <${ConfirmButton} label="Refuse" title="Refuse ${node.name}?" danger
    effect="${node.name} at ${node.ip} does not become a member. If you do not know this board, end the join token that it has: \`piccolo token ls\`, \`piccolo token rm\`."
    run=${() => call('DELETE', `/nodes/${encodeURIComponent(node.id)}`).then(() => location.replace(back.href))} />`;

function Troubles({ node }) {
  const { status, alerts } = useCluster();
  const advice = status?.advice.filter((line) => line.startsWith(`${node.name} is `)) ?? [];
  const others = [
    ...(node.degraded ?? []).map((l) => `${l.from} gets no answer from ${l.to}, although both are alive: check the network and the firewalls between them.`),
    ...alerts.filter((a) => a.node === node.id).map((a) => (a.hint ? `${a.message}. Try: ${a.hint}` : a.message)),
    node.apply_error,
  ].filter(Boolean);
  if (!advice.length && !others.length) return null;
  return html`<div class="notice ${node.status === 'NotReady' ? 'bad' : 'warn'}">${[...advice, ...others].map((line) => html`<p><${Words} text=${line} /></p>`)}</div>`;
}

function Figures({ node }) {
  const { data, error } = useLoad('/usage?last=1h', [useTick(30000)]);
  const { figures = {}, step_seconds: step } = data?.find((history) => history.node === node.id) ?? {};
  const percent = (value) => `${Math.round(value)} %`;
  const rate = (value) => `${size(value)}/s`;
  const charts = [
    ['cpu_percent', 'CPU', percent, 100],
    ['memory_used', 'Memory', (value) => size(value * 2 ** 20), node.resources.memory],
    ['disk_used_percent', 'Disk', percent, 100],
    ['temperature', 'Temperature', (value) => `${Math.round(value)} °C`, 90],
    ['network_received', 'Received', rate],
    ['network_sent', 'Sent', rate],
    ['disk_written', 'Written', rate],
  ].filter(([key]) => figures[key]?.some((value) => value !== null));
  if (!data) return error ? html`<${Problem} error=${error} />` : html`<${Loading} />`;
  if (!charts.length) return html`<p class="empty">No figures yet: a master keeps those that it has heard since it started.</p>`;
  const finished = (values) => (values.at(-1) === null ? values.slice(0, -1) : values); // the last step may have only begun
  const covered = 1000 * step * figures[charts[0][0]].length;
  return html`
    <div class="charts">${charts.map(([key, title, format, max]) => html`<${Chart} key=${key} title=${title} values=${finished(figures[key])} format=${format} max=${max} />`)}</div>
    ${covered < 55 * 60000 && html`<small>The charts cover ${span(covered)}: this master has no older figures of the node.</small>`}`;
}

// toolsColumn has the links to a container's logs and terminal. describe(row) is {container, app, running}.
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
      <${Table} caption="Instances on ${node.name}" rows=${instances} empty="No app has an instance on this node." columns=${[
        { title: 'Instance', cell: (i) => html`<a href=${link('apps', i.app)}>${i.app}/${i.service}${i.slot === node.id ? '' : `/${i.slot}`}</a> <small>${i.image}</small>` },
        { title: 'State', cell: (i) => html`<${State} value=${i.state} /> <small><${Words} text=${i.reason} /></small>` },
        { title: 'Since', cell: (i) => html`<${Time} value=${i.since} />` },
        { title: 'Restarts', class: 'num', cell: (i) => i.restarts },
        toolsColumn(node, (i) => ({ container: i.container && i.id, app: i.app, running: ['Running', 'Healthy', 'Unhealthy'].includes(i.state) })),
      ]} />
    <//>
    ${others.length > 0 && html`<${Section} title="Other containers">
      <${Table} caption="Other containers on ${node.name}" rows=${others} columns=${[
        { title: 'Container', cell: (c) => html`${c.name} <small>${c.image}</small>` },
        { title: 'State', cell: (c) => html`<${State} value=${c.state} tone=${c.as_of && 'idle'} /> <small>${c.as_of ? html`as of <${Time} value=${c.as_of} />` : c.state === 'exited' ? `exit code ${c.exit_code}` : c.health}</small>` },
        { title: 'Ports', cell: (c) => c.ports.map((p) => `${p.host_port}:${p.container_port}/${p.protocol}`).join(', ') || null },
        toolsColumn(node, (c) => ({ container: c.name, app: c.labels?.['io.piccolo.app'], running: c.state === 'running' })),
      ]} />
    <//>`}`;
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
      ['Board', [platform.model, `${count(resources.cpu, 'processor')}, ${size(resources.memory * 2 ** 20)} memory, ${resources.disk} GB disk`].filter(Boolean).join(': ')],
      ['System', `${platform.os}/${platform.arch}${platform.variant ?? ''} ${platform.kernel ?? ''}`],
      ['Up for', usage && span(1000 * usage.uptime_seconds)],
      ['Version', node.version],
      ['Last heartbeat', node.last_heartbeat && html`<${Time} value=${node.last_heartbeat} />`],
      [node.status === 'Pending' ? 'Asked to join' : 'Joined', html`<${Time} value=${node.created_at} />`],
    ]} /></div>`;
}

function One({ id, nodes }) {
  const cluster = useCluster();
  const node = nodes?.find((n) => n.name === id || n.id === id) ?? nodes?.find((n) => n.former_names?.includes(id));
  if (!node) {
    const error = { detail: 'this cluster has no such node', hint: 'it may have been removed; the list shows the nodes that it has' };
    return html`<${Page} title=${id} back=${back}>${nodes ? html`<${Problem} error=${error} />` : html`<${Loading} />`}<//>`;
  }
  const instances = cluster.instances.filter((i) => i.node === node.id);
  const facts = [roleOf(node, cluster.status?.self.leader), ...node.reasons].join(' · ');
  return html`
    <${Page} title=${node.name} back=${back} actions=${html`<${StatusButton} node=${node} nodes=${nodes} instances=${instances} /><${Refuse} node=${node} />`}
      lead=${html`<${NodeState} node=${node} /> ${facts} · changed <${Time} value=${node.status_since} />`}>
      <${Troubles} node=${node} />
      <${Section} title="The last hour"><${Figures} node=${node} /><//>
      <${Work} node=${node} instances=${instances} />
      <${Section} title="About"><${About} node=${node} /><//>
    <//>`;
}

export default function Nodes({ id, query }) {
  const nodes = useNodes();
  return id ? html`<${One} id=${id} nodes=${nodes} />` : html`<${List} nodes=${nodes} site=${query.get('site')} />`;
}
