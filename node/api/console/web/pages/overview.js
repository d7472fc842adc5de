import { isIdle, may, useCluster, useConnection } from '../state.js';
import { appState, count, Facts, html, link, Loading, Page, Section, span, State, Time, toneOf, useState, useStyle, Words } from '../ui.js';
import { isDegraded, loadColumns, NodeLink, NodeState, roleOf, useNodes } from '../boards.js';

const maxProblems = 10;
const inTrouble = (app) => ['warn', 'bad'].includes(toneOf(appState(app))) || app.state === 'RollingBack';

// verdict summarizes the cluster's health. It only counts the problems, which are listed below it.
function verdict({ self, nodes, apps, problems, lostSince, stale }) {
  if (lostSince) return { tone: 'idle', title: 'Cluster state unknown', findings: ['this page has no connection to the cluster'] };
  const counted = (list, noun) => list.length > 0 && count(list.length, noun);
  const ofSeverity = (severity) => counted(problems.filter((problem) => problem.severity === severity), severity);
  const inState = (state) => nodes.filter((node) => node.status === state);
  const findings = [
    ofSeverity('error'),
    ofSeverity('warning'),
    stale && 'changes are not possible',
    self.mode !== 'Online' && `${self.name}, which serves this page, is ${self.mode}`,
  ].filter(Boolean);
  if (stale || ofSeverity('error') || inState('NotReady').length) return { tone: 'bad', title: 'The cluster has errors', findings };
  // What has only just begun is no problem yet, but is not healthy either.
  const recent = counted(apps.filter(inTrouble), 'unhealthy app') || counted(nodes.filter(isDegraded), 'degraded node');
  if (recent && !findings.length) findings.push(recent);
  if (findings.length) return { tone: 'warn', title: 'The cluster needs attention', findings };
  const resting = counted(inState('Maintenance'), 'node');
  const facts = [`${count(inState('Ready').length, 'node')} Ready`, resting && `${resting} in maintenance`, 'no warnings'];
  return { tone: 'ok', title: 'The cluster is healthy', findings: facts.filter(Boolean) };
}

const Verdict = ({ tone, title, findings }) => html`
  <div class="card verdict ${tone}">
    <div class="headline" role="status"><h2>${title}</h2><p>${findings.join(' · ')}</p></div>
  </div>`;

// dataNotes describes the data at risk, as `piccolo status` does. The forecast already names unprotected volumes.
const dataNotes = ({ forecast, unprotected, unsaved, old_copies: old }) => [
  !forecast && unprotected && `No copy and no backup: ${unprotected.join(', ')}`,
  unsaved && `In no backup: ${unsaved.join(', ')}`,
  old && `Old copies, left by services that moved or were removed: ${old.join(', ')}`,
].filter(Boolean);

const Notes = ({ title, lines }) => lines.length > 0 && html`
  <div class="advice"><h3>${title}</h3><ul>${lines.map((line) => html`<li><${Words} text=${line} /></li>`)}</ul></div>`;

const Outlook = ({ forecast, data, advice }) => (forecast || data.length + advice.length > 0) && html`
  <div class="card verdict">
    ${forecast && html`<div class="advice"><h3><a href="#/forecast">If a node is lost</a></h3><p>${forecast}</p></div>`}
    <${Notes} title="Data" lines=${data} />
    <${Notes} title="Advice" lines=${advice} />
  </div>`;

const Tile = ({ href, title, value, of, word }) => html`
  <a class="card tile" href=${href}><span>${title}</span> <strong>${value}${of !== undefined && html`<span> of ${of}</span>`}</strong> <small>${word}</small></a>`;

const Problem = ({ severity, node_name: node, message, details = [], hint, since }) => html`
  <li class="alert">
    <${State} value=${severity} />
    <div>
      <p><strong>${node && `${node}: `}<${Words} text=${message} /></strong></p>
      ${details.map((line) => html`<p><${Words} text=${line} /></p>`)}
      ${hint && html`<p class="muted">Hint: <${Words} text=${hint} /></p>`}
    </div>
    ${since && html`<small><${Time} value=${since} /></small>`}
  </li>`;

function Problems({ problems }) {
  const [limit, setLimit] = useState(maxProblems);
  const showAll = html`<button class="small" onClick=${() => setLimit(Infinity)}>Show all ${problems.length}</button>`;
  return html`
    <${Section} title="Problems" actions=${problems.length > limit && showAll}>
      <ul class="card list" id="problems">${problems.slice(0, limit).map((p) => html`<${Problem} ...${p} />`)}</ul>
    <//>`;
}

function Apps({ apps }) {
  if (!apps.length) return html`<p class="empty">No apps are deployed. ${may('apps:write') && html`<a href="#/deploy">Deploy an app</a>`}</p>`;
  return html`
    <ul class="card list">${apps.map((app) => html`
      <li key=${app.name}><div><a href=${link('apps', app.name)}>${app.name}</a> <small>${count(app.services.length, 'service')}</small></div><${State} value=${appState(app)} /></li>`)}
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
  const { alerts, self, cluster } = status;
  const { problems, advice } = { problems: [], advice: [], ...status.overview };
  const idle = instances.filter((i) => i.container && isIdle(i)).length;
  return html`
    <${Page} title="Overview" lead="Cluster ${cluster.name} (${cluster.type})">
      <${Verdict} ...${verdict({ self, nodes, apps, problems, ...connection })} />
      ${problems.length > 0 && html`<${Problems} problems=${problems} />`}
      <div class="tiles">
        <${Tile} href="#/nodes" title="Nodes" value=${nodes.filter((n) => n.status === 'Ready').length} of=${nodes.length} word="Ready" />
        <${Tile} href="#/apps" title="Apps" value=${apps.filter((a) => appState(a) === 'Running').length} of=${apps.length} word="Running" />
        <${Tile} href="#/nodes" title="Containers" value=${status.running} of=${Math.max(status.running, status.containers - idle)}
          word="Running${idle ? `, plus ${idle} idle` : ''}" />
        <${Tile} href="#/alerts" title="Alerts" value=${alerts.length} word="Active" />
      </div>
      <${Outlook} forecast=${status.forecast} data=${dataNotes(status)} advice=${advice} />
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
