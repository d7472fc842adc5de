// An app's services: one row each, which opens to the service's instances and buttons.
import { may, useCluster, useLoad } from '../state.js';
import { html, imageName, link, Note, size, State, Table, Time, useId, useState, useTick } from '../ui.js';
import { Restart, Scale, StopOrStart } from './apps-changes.js';
import { readyOf, total } from './apps-status.js';

// useStats returns a function that returns the usage of the containers matching a predicate.
export function useStats() {
  const { containers } = useCluster();
  const running = containers.filter((c) => c.state === 'running').length;
  const { data } = useLoad(may('containers:read') ? '/containers?stats=1' : null, [useTick(10000), running]);
  return (accepts) => (data ?? []).filter((c) => c.stats && accepts(c)).map((c) => c.stats);
}

export const usageColumns = (statsOf) => [
  { title: 'CPU', class: 'num', cell: (row) => (statsOf(row).length ? `${total(statsOf(row), (s) => s.cpu_percent).toFixed(1)} %` : null) },
  { title: 'Memory', class: 'num', cell: (row) => (statsOf(row).length ? size(total(statsOf(row), (s) => s.memory_bytes)) : null) },
];

// instanceName omits the slot of a global service: it is the node ID, and the table already shows the node.
const instanceName = (i) => (i.slot === i.node ? i.service : `${i.service}/${i.slot}`);

function Instances({ app, service, instances, statsOf }) {
  const logs = may('logs:read', app.name), exec = may('containers:exec', app.name);
  const open = (page, label, i) => html`
    <a class="button" href=${link(page, { node: i.node_name, container: i.id })} aria-label="${label} of ${instanceName(i)} on ${i.node_name}">${label}</a>`;
  const actions = (i) => i.container && i.state !== 'Lost' && html`
    <div class="actions">
      ${logs && open('logs', 'Logs', i)}
      ${exec && ['Running', 'Healthy', 'Unhealthy', 'Starting'].includes(i.state) && open('terminal', 'Terminal', i)}
    </div>`;
  const state = (i) => html`
    <${State} value=${i.completed ? 'Completed' : i.state} /> ${new Date(i.since) > 0 && html`<span class="muted"><${Time} value=${i.since} /></span>`}
    <${Note} text=${i.reason} />`;
  return html`
    <${Table} caption="Instances of ${service.name}" rows=${instances} rowKey=${(i) => `${i.node}/${i.id}`} empty="The service has no instances." columns=${[
      { title: 'Instance', cell: (i) => html`${instanceName(i)}${i.revision !== app.revision && html`<small>revision ${i.revision}</small>`}` },
      { title: 'State', cell: state },
      { title: 'Node', class: 'nowrap', cell: (i) => i.node_name && html`<a href=${link('nodes', i.node_name)}>${i.node_name}</a>` },
      ...usageColumns((i) => statsOf([i])),
      { title: 'Restarts', class: 'num', cell: (i) => String(i.restarts) },
      (logs || exec) && { title: 'Actions', class: 'row-actions', cell: actions },
    ]} />`;
}

// stateOf returns a service's state and its tone. A job that has finished or waits for its next run is not missing.
function stateOf(app, { mode, wanted, good, crashing, down, stopped }, instances) {
  if (app.state === 'Stopped' || stopped) return ['Stopped', 'idle'];
  if (!wanted) return [mode === 'global' ? 'No nodes' : 'Scaled to 0', 'idle'];
  if (down) return ['Down', 'bad'];
  if (crashing) return ['Failing', 'bad'];
  if (good < wanted) return app.state === 'Deploying' ? ['Starting', 'busy'] : ['Degraded', 'warn'];
  if (instances.every((i) => i.state === 'Idle')) return ['Idle', 'idle'];
  return instances.every((i) => i.completed) ? ['Completed', 'idle'] : ['Running', 'ok'];
}

function Service(props) {
  const { app, service, instances, statsOf, serving, onDone } = props;
  const { name, wanted } = service;
  const [open, setOpen] = useState(app.services.length === 1);
  const id = useId();
  const current = instances.some((i) => i.state !== 'Lost') ? instances.filter((i) => i.state !== 'Lost') : instances;
  const [state, tone] = stateOf(app, service, current);
  const write = may('apps:write', app.name), change = { app, service: name, onDone };
  const facts = [
    ['Ready', tone !== 'idle' && `${readyOf(service)} of ${wanted}`],
    ['Nodes', [...new Set(current.map((i) => i.node_name).filter(Boolean))].sort().join(', ')],
    ['Image', imageName(service.image)],
    ...usageColumns(statsOf).map((column) => [column.title, column.cell(instances)]),
  ];
  return html`
    <li>
      <div class="service">
        <button class="disclose" aria-expanded=${String(open)} aria-controls=${id} onClick=${() => setOpen(!open)}>${name}</button>
        <span><${State} value=${state} tone=${tone} /></span>
        <p>${facts.map(([title, value]) => html`<span class=${title.toLowerCase()}>${value && html`<span class="sr-only">${title}: </span>${value}`}</span>`)}</p>
      </div>
      <div id=${id}>${open && html`
        <div class="stack opened">
          <div class="actions">
            ${may('logs:read', app.name) && html`<a class="button" href=${link('logs', { app: app.name, service: name })} aria-label="Logs of ${name}">Logs</a>`}
            ${write && serving && service.mode !== 'global' && html`<${Scale} ...${change} spec=${serving} />`}
            ${write && state !== 'Stopped' && wanted > 0 && html`<${Restart} ...${change} />`}
            ${write && app.state !== 'Stopped' && html`<${StopOrStart} key="power" ...${change} />`}
          </div>
          <${Instances} ...${props} />
        </div>`}
      </div>
    </li>`;
}

export function Services({ instances, ...props }) {
  const stats = useStats();
  const statsOf = (some) => stats((c) => some.some((i) => c.node === i.node && c.name === i.id));
  return html`
    <div class="card services">
      <div class="service titles" aria-hidden="true">
        <span>Service</span><span>State</span>
        <p>${['Ready', 'Nodes', 'Image', 'CPU', 'Memory'].map((title) => html`<span class=${title.toLowerCase()}>${title}</span>`)}</p>
      </div>
      <ul aria-label="Services">${props.app.services.map((s) => html`
        <${Service} key=${s.name} ...${props} service=${s} instances=${instances.filter((i) => i.service === s.name)} statsOf=${statsOf} />`)}
      </ul>
    </div>`;
}
