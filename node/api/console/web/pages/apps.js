// The app list and the app detail page.
import { may, useCluster, useLoad } from '../state.js';
import { announce, appState, html, link, Loading, Page, Problem, Section, size, State, Table, Time, useEffect, useState, useStyle, useTick, Words } from '../ui.js';
import { appPath, Restart, RollBack, Scale, StopOrStart } from './apps-changes.js';
import { Notes } from './apps-plan.js';
import { visible } from './logs-text.js';

const total = (list, number) => list.reduce((sum, item) => sum + number(item), 0);
const reason = (text) => text && html`<small><${Words} text=${text} /></small>`;

// useStats returns a function that returns the usage of the containers matching a predicate.
function useStats() {
  const { containers } = useCluster();
  const running = containers.filter((c) => c.state === 'running').length;
  const { data } = useLoad(may('containers:read') ? '/containers?stats=1' : null, [useTick(10000), running]);
  return (accepts) => (data ?? []).filter((c) => c.stats && accepts(c)).map((c) => c.stats);
}

const usageColumns = (statsOf) => [
  { title: 'CPU', class: 'num', cell: (row) => (statsOf(row).length ? `${total(statsOf(row), (s) => s.cpu_percent).toFixed(1)} %` : null) },
  { title: 'Memory', class: 'num', cell: (row) => (statsOf(row).length ? size(total(statsOf(row), (s) => s.memory_bytes)) : null) },
];

function List() {
  const { apps, synced } = useCluster();
  const stats = useStats();
  const deploy = may('apps:write');
  return html`
    <${Page} title="Apps" actions=${deploy && html`<a class="button primary" href="#/deploy">Deploy an app</a>`}>
      <${Table} caption="Apps" rows=${synced ? apps : undefined} empty="No apps found.${deploy ? ' Deploy a Compose file to create one.' : ''}" columns=${[
        { title: 'App', cell: (a) => html`<a href=${link('apps', a.name)}>${a.name}</a>` },
        { title: 'State', cell: (a) => html`<${State} value=${appState(a)} />${reason(a.reason)}` },
        { title: 'Services', cell: (a) => html`<div class="row">${a.services.map((s) => html`<span class="tag">${s.name} ${s.good}/${s.wanted}</span>`)}</div>` },
        ...usageColumns((a) => stats((c) => c.labels?.['io.piccolo.app'] === a.name)),
        { title: 'Revision', class: 'num', cell: (a) => html`${a.revision} <span class="muted">· <${Time} value=${a.created_at} /></span>` },
      ]} />
    <//>`;
}

function summary({ name, state, revision, running_revision: good, services }) {
  const ready = `${total(services, (s) => s.good)} of ${total(services, (s) => s.wanted)} instances are ready`;
  return {
    Running: `App ${name} is running: revision ${revision}, ${ready}.`,
    Stopped: `App ${name} is stopped.`,
    Deploying: `Revision ${revision} is being deployed: ${ready}.`,
    RollingBack: `Revision ${revision} failed and is being rolled back to revision ${good}: ${ready}.`,
    RolledBack: `Revision ${revision} failed and was rolled back to revision ${good}.`,
    Paused: `Revision ${revision} failed: ${ready}.`,
  }[state] ?? `App ${name}: ${ready}.`;
}

function Status({ app }) {
  const text = summary(app);
  useEffect(() => announce(text), [text]);
  const tone = app.down ? 'bad' : { Running: 'ok', Stopped: 'idle', Deploying: 'busy', RollingBack: 'busy' }[app.state] ?? 'warn';
  return html`
    <div class="notice ${tone}" id="app-status">
      <p><strong>${text}</strong></p>
      ${app.reason && html`<p><${Words} text=${app.reason} /></p>`}
      ${app.log?.length > 0 && html`<p>Last log lines of the failed instance:</p><pre>${app.log.map(visible).join('\n')}</pre>`}
      ${['RolledBack', 'Paused'].includes(app.state) && may('apps:write', app.name) && html`<p>Fix the cause and <a href="#/deploy">deploy it again</a>.</p>`}
      ${app.unreachable?.map((line) => html`<p>${line}</p>`)}
    </div>`;
}

const Addresses = ({ endpoints }) => endpoints?.length > 0 && html`
  <${Section} title="Addresses">
    <ul class="addresses">${endpoints.map((e) => html`
      <li class="card">
        ${/^https?:\/\//.test(e.url) ? html`<a href=${e.url} target="_blank" rel="noopener noreferrer">${e.url}<span class="sr-only"> (opens a new tab)</span></a>` : html`<strong>${e.url}</strong>`}
        <small>${e.service} on ${e.node_name || 'every node'}${e.silent?.length > 0 && ` except ${e.silent.join(', ')}`}</small>
        ${reason(e.hint)}
      </li>`)}
    </ul>
  <//>`;

const shortImage = (image) => image.slice(image.lastIndexOf('/') + 1).split('@')[0];

function Services({ app, serving, onDone }) {
  const logs = may('logs:read', app.name), write = may('apps:write', app.name);
  const actions = (s) => html`
    <div class="actions">
      ${logs && html`<a class="button" href=${link('logs', { app: app.name, service: s.name })} aria-label="Logs of ${s.name}">Logs</a>`}
      ${write && serving && s.mode !== 'global' && html`<${Scale} app=${app} spec=${serving} service=${s.name} onDone=${onDone} />`}
      ${write && app.state !== 'Stopped' && s.wanted > 0 && html`<${Restart} app=${app} service=${s.name} onDone=${onDone} />`}
    </div>`;
  return html`
    <${Section} title="Services">
      <${Table} caption="Services" rows=${app.services} columns=${[
        { title: 'Service', cell: (s) => s.name },
        { title: 'Ready', class: 'num', cell: (s) => `${s.good} of ${s.wanted}${s.mode === 'global' ? ', one per node' : ''}` },
        { title: 'Image', cell: (s) => html`<span class="mono" title=${s.image}>${s.image.split('@')[0]}</span>` },
        (logs || write) && { title: 'Actions', class: 'row-actions', cell: actions },
      ]} />
    <//>`;
}

// instanceName omits the slot of a global service: it is the node ID, and the table already shows the node.
const instanceName = (i) => (i.slot === i.node ? i.service : `${i.service}/${i.slot}`);

function Instances({ app, instances }) {
  const stats = useStats();
  const logs = may('logs:read', app.name), exec = may('containers:exec', app.name);
  const open = (page, label, i) => html`
    <a class="button" href=${link(page, { node: i.node_name, container: i.id })} aria-label="${label} of ${instanceName(i)} on ${i.node_name}">${label}</a>`;
  const actions = (i) => i.container && i.state !== 'Lost' && html`
    <div class="actions">
      ${logs && open('logs', 'Logs', i)}
      ${exec && ['Running', 'Healthy', 'Unhealthy', 'Starting'].includes(i.state) && open('terminal', 'Terminal', i)}
    </div>`;
  return html`
    <${Section} title="Instances">
      <${Table} caption="Instances" rows=${instances} rowKey=${(i) => `${i.node}/${i.id}`} empty="The app has no instances." columns=${[
        { title: 'Instance', cell: (i) => html`${instanceName(i)} <small>revision ${i.revision}</small>` },
        { title: 'State', cell: (i) => html`<${State} value=${i.state} /> ${new Date(i.since) > 0 && html`<span class="muted"><${Time} value=${i.since} /></span>`}${reason(i.reason)}` },
        { title: 'Node', class: 'nowrap', cell: (i) => i.node_name && html`<a href=${link('nodes', i.node_name)}>${i.node_name}</a>` },
        ...usageColumns((i) => stats((c) => c.node === i.node && c.name === i.id)),
        { title: 'Restarts', class: 'num', cell: (i) => String(i.restarts) },
        (logs || exec) && { title: 'Actions', class: 'row-actions', cell: actions },
      ]} />
    <//>`;
}

function Revisions({ app, revisions, onDone }) {
  const role = (r) => (r.revision === app.running_revision ? (r.revision === app.revision ? 'current' : 'last healthy') : r.revision === app.revision && 'desired');
  return html`
    <${Section} title="Revisions">
      <${Table} caption="Revisions" rows=${revisions} rowKey=${(r) => r.revision} columns=${[
        { title: 'Revision', class: 'nowrap', cell: (r) => html`${r.revision} ${role(r) && html`<span class="tag">${role(r)}</span>`}` },
        { title: 'Reason', cell: (r) => r.reason },
        { title: 'Created', cell: (r) => html`<${Time} value=${r.created_at} /> <span class="muted">by ${r.by}</span>` },
        { title: 'Images', cell: (r) => [...new Set(r.services.map((s) => shortImage(s.spec.image)))].join(', ') },
        may('apps:write', app.name) && {
          title: 'Actions', class: 'row-actions',
          cell: (r) => (r.revision === app.revision ? null : html`<${RollBack} app=${app} spec=${r} onDone=${onDone} />`),
        },
      ]} />
    <//>`;
}

function App({ name }) {
  const cluster = useCluster();
  const live = cluster.apps.find((a) => a.name === name);
  const instances = cluster.instances.filter((i) => i.app === name);
  // The stream omits addresses and revisions, so refetch them when the app changes.
  const detail = useLoad(appPath(name), [live?.generation, instances.map((i) => i.node + i.state).join(), useTick(15000)]);
  const revisions = useLoad(live ? `${appPath(name)}/revisions` : null, [live?.revision]);
  const [notes, setNotes] = useState(history.state?.notes); // from the deploy page
  const back = { href: '#/apps', label: 'Apps' };
  if (!live) return html`<${Page} title=${name} back=${back}>${detail.error ? html`<${Problem} error=${detail.error} />` : html`<${Loading} />`}<//>`;
  const change = { app: live, onDone: (deployment) => setNotes(deployment.notes) };
  const serving = ['RolledBack', 'RollingBack'].includes(live.state) ? revisions.data?.find((r) => r.revision === live.running_revision) : detail.data?.spec;
  const write = may('apps:write', name);
  const actions = html`
    ${may('logs:read', name) && html`<a class="button" href=${link('logs', { app: name })}>Logs</a>`}
    ${write && live.state !== 'Stopped' && html`<${Restart} ...${change} />`}
    ${write && html`<${StopOrStart} key="power" ...${change} />`}`;
  const lead = html`<${State} value=${appState(live)} /> revision ${live.revision} by ${live.by}, <${Time} value=${live.created_at} />`;
  return html`
    <${Page} title=${name} back=${back} lead=${lead} actions=${actions}>
      <${Status} app=${live} />
      <${Notes} notes=${notes} />
      <${Problem} error=${revisions.error} />
      <${Addresses} endpoints=${detail.data?.endpoints} />
      <${Services} ...${change} serving=${serving} />
      <${Instances} app=${live} instances=${instances} />
      <${Revisions} ...${change} revisions=${revisions.data} />
    <//>`;
}

export default function Apps({ id }) {
  useStyle('pages/apps.css');
  return id ? html`<${App} name=${id} />` : html`<${List} />`;
}
