import { isIdle, may, useCluster, useConnection } from '../state.js';
import { appState, count, Facts, html, link, Loading, Page, Section, span, State, Time, toneOf, useStyle, Words } from '../ui.js';
import { isDegraded, loadColumns, NodeLink, NodeState, roleOf, useNodes } from '../boards.js';

const maxAlerts = 10;
const maxOutages = 3;
const inTrouble = (app) => ['warn', 'bad'].includes(toneOf(appState(app))) || app.state === 'RollingBack';
const are = (list, noun, state) => list.length > 0 && `${list.length === 1 ? `${list[0].name} is` : `${list.length} ${noun}s are`} ${state}`;

// verdict summarizes the cluster's health and lists the findings behind the summary.
function verdict({ status, nodes, apps, alerts, lostSince, stale }) {
  if (lostSince) return { tone: 'idle', title: 'Cluster state unknown', findings: ['this page has no connection to the cluster'] };
  const serious = alerts.filter((alert) => alert.severity !== 'info');
  const down = nodes.filter((node) => node.status === 'NotReady');
  const impact = status.down ?? [];
  const findings = [
    ...impact.slice(0, maxOutages),
    impact.length > maxOutages && `${impact.length} services are down in total`,
    stale && 'changes are not possible',
    status.self.mode !== 'Online' && `${status.self.name}, which serves this page, is ${status.self.mode}`,
    are(down, 'node', 'NotReady'),
    are(nodes.filter(isDegraded), 'node', 'degraded'),
    are(nodes.filter((node) => node.status === 'Pending'), 'node', 'waiting for approval'),
    are(apps.filter(inTrouble), 'app', 'unhealthy'),
    serious.length > 0 && count(serious.length, 'alert'),
  ].filter(Boolean);
  if (stale || impact.length || down.length || serious.some((alert) => alert.severity === 'error')) return { tone: 'bad', title: 'The cluster has errors', findings };
  if (findings.length) return { tone: 'warn', title: 'The cluster needs attention', findings };
  const resting = are(nodes.filter((node) => node.status === 'Maintenance'), 'node', 'in maintenance');
  return { tone: 'ok', title: 'The cluster is healthy', findings: [`${count(nodes.filter((n) => n.status === 'Ready').length, 'node')} Ready`, resting, 'no warnings'].filter(Boolean) };
}

const Verdict = ({ tone, title, findings, forecast, advice, from }) => html`
  <div class="card verdict ${tone}">
    <div class="headline" role="status"><h2>${title}</h2><p>${findings.join(' · ')}</p></div>
    ${forecast && html`<div class="advice"><h3><a href="#/forecast">If a node is lost</a></h3><p>${forecast}</p></div>`}
    ${advice.length > 0 && html`<div class="advice"><h3>Advice from ${from}</h3><ul>${advice.map((line) => html`<li><${Words} text=${line} /></li>`)}</ul></div>`}
  </div>`;

const Tile = ({ href, title, value, of, word }) => html`
  <a class="card tile" href=${href}><span>${title}</span> <strong>${value}${of !== undefined && html`<span> of ${of}</span>`}</strong> <small>${word}</small></a>`;

const Alerts = ({ alerts }) => html`
  <${Section} title="Alerts" actions=${html`<a href="#/alerts">${alerts.length > maxAlerts ? `All ${alerts.length} alerts` : 'All alerts'}</a>`}>
    <ul class="card list">${alerts.slice(0, maxAlerts).map((alert) => html`
      <li key=${alert.id} class="alert">
        <${State} value=${alert.severity} />
        <div>
          <p><strong>${alert.node_name || 'cluster'}:</strong> <${Words} text=${alert.message} /></p>
          ${alert.hint && html`<p class="muted">Hint: <${Words} text=${alert.hint} /></p>`}
        </div>
        <small><${Time} value=${alert.raised_at} /></small>
      </li>`)}
    </ul>
  <//>`;

function Apps({ apps }) {
  if (!apps.length) return html`<p class="empty">No apps are deployed. ${may('apps:write') && html`<a href="#/deploy">Deploy an app</a>`}</p>`;
  return html`
    <ul class="card list">${apps.map((app) => html`
      <li key=${app.name}><div><a href=${link('apps', app.name)}>${app.name}</a> <small>${app.reason || count(app.services.length, 'service')}</small></div><${State} value=${appState(app)} /></li>`)}
    </ul>`;
}

const Self = ({ self }) => html`
  <div class="card"><${Facts} items=${[
    ['Node', html`<${NodeLink} name=${self.name} /> (${self.role})`],
    ['Mode', html`<${State} value=${self.mode} /> <${Words} text=${self.mode_reason} />`],
    ['Leader', self.leader && html`<${NodeLink} name=${self.leader} />`],
    ['Store', self.store && self.store.state !== 'Serving' && html`<${State} value=${self.store.state} />`],
    ['Plan', self.plan_trouble],
    ['Stopped locally', self.stopped_locally?.join(', ')],
    ['Version', `${self.version}, up ${span(1000 * (self.up_seconds ?? 0))}`],
    ['Disk writes', self.flash_mb_per_day > 0 && `${self.flash_mb_per_day.toFixed(1)} MB/day`],
    ['Memory', self.memory_overhead > 0 && `${self.memory_overhead} MB for piccolo and Podman`],
  ]} /></div>`;

export default function Overview() {
  const styled = useStyle('pages/overview.css');
  const { status, apps, instances } = useCluster();
  const connection = useConnection();
  const nodes = useNodes();
  if (!status || !nodes || !styled) return html`<${Page} title="Overview"><${Loading} /><//>`;
  const { alerts, advice, self, cluster } = status;
  const idle = instances.filter((i) => i.container && isIdle(i)).length;
  return html`
    <${Page} title="Overview" lead="Cluster ${cluster.name} (${cluster.type})">
      <${Verdict} ...${verdict({ status, nodes, apps, alerts, ...connection })} forecast=${status.forecast} advice=${advice} from=${self.name} />
      <div class="tiles">
        <${Tile} href="#/nodes" title="Nodes" value=${nodes.filter((n) => n.status === 'Ready').length} of=${nodes.length} word="Ready" />
        <${Tile} href="#/apps" title="Apps" value=${apps.filter((a) => appState(a) === 'Running').length} of=${apps.length} word="Running" />
        <${Tile} href="#/nodes" title="Containers" value=${status.running} of=${Math.max(status.running, status.containers - idle)}
          word="Running${idle ? `, plus ${idle} idle` : ''}" />
        <${Tile} href="#/alerts" title="Alerts" value=${alerts.length} word=${count(alerts.filter((a) => a.severity === 'error').length, 'error')} />
      </div>
      ${alerts.length > 0 && html`<${Alerts} alerts=${alerts} />`}
      <div class="grid">
        <${Section} title="Nodes">
          <ul class="card list">${nodes.map((node) => html`
            <li key=${node.id} class="node">
              <div><${NodeLink} name=${node.name} /> <small>${roleOf(node, self.leader)}</small></div><${NodeState} node=${node} />
              ${node.usage && html`<dl class="usage">${loadColumns.map(({ title, cell }) => html`<div><dt>${title}</dt><dd>${cell(node)}</dd></div>`)}</dl>`}
            </li>`)}
          </ul>
        <//>
        <${Section} title="Apps"><${Apps} apps=${apps} /><//>
      </div>
      <${Section} title="Served by"><${Self} self=${self} /><//>
    <//>`;
}
