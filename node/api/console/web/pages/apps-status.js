// The top of an app's page: its state, what is wrong, and what to do.
import { isIdle, may, useCluster, useLoad } from '../state.js';
import { announce, html, link, useEffect, Words } from '../ui.js';
import { appPath } from './apps-changes.js';
import { folded, visible } from './logs-text.js';

const MAX_SERVICES = 3;
const MAX_LINES = 5;
const MAX_FILES = 5;

export const total = (list, number) => list.reduce((sum, item) => sum + number(item), 0);

/**
 * readyOf counts a service's ready instances, without those that only run between two crashes.
 * @param {{good: number, crashing?: number}} service
 */
export const readyOf = ({ good, crashing = 0 }) => good - crashing;

function summary({ name, state, failing, revision, running_revision: good, services }, instances) {
  const ready = `${total(services, readyOf)} of ${total(services, (s) => s.wanted)} instances are ready`;
  // A job that has finished or waits for its next run is ready, but the overview does not count it as running.
  const idle = instances.filter((i) => isIdle(i) && !i.halted).length;
  const idleNote = idle > 0 ? `, including ${idle} idle` : '';
  return {
    Running: failing
      ? `App ${name} is failing: revision ${revision}.`
      : `App ${name} is running: revision ${revision}, ${ready}${idleNote}.`,
    Stopped: `App ${name} is stopped.`,
    Deploying: `Revision ${revision} is being ${services.every((s) => readyOf(s) >= s.wanted) ? 'rolled out and watched for failures' : 'deployed'}: ${ready}.`,
    RollingBack: `Revision ${revision} failed and is being rolled back to revision ${good}: ${ready}.`,
    RolledBack: `Revision ${revision} failed and was rolled back to revision ${good}.`,
    Paused: `Revision ${revision} failed: ${ready}.`,
    ...(revision === good && {
      RollingBack: `The restart failed and is being undone: ${ready}.`,
      RolledBack: `The restart failed and was undone; revision ${good} is running.`,
      Paused: `The restart failed: ${ready}.`,
    }),
  }[state] ?? `App ${name}: ${ready}.`;
}

// remedy returns what to do about an instance that is not ready, or nothing if the instance is only starting or waiting.
function remedy({ app, service, state, reason_code: code = '', node_name: node, failures }) {
  const board = html`<a href=${link('nodes', node)}>${node}</a>`;
  const logs = may('logs:read', app) ? html`<a href=${link('logs', { app, service })}>the logs of ${service}</a>` : `the logs of ${service}`;
  const file = may('apps:write', app) ? html`<a href="${link('apps', app)}?tab=compose">the Compose file</a>` : 'the Compose file';
  if (state === 'Lost') return html`Check the power and network of ${board}.`;
  if (!node) return html`Change the placement or resources in ${file}, or add a node that fits.`;
  if (code === 'maintenance') return html`Resume ${board} when its maintenance is done.`;
  if (code === 'stopped_locally') return html`Run <code>piccolo app start ${app}</code> on ${board}.`;
  if (code === 'displaced') return 'It starts again when there is room: add a node, or stop another service.';
  if (code === 'impaired') return html`The cause is on ${board}, not in the service.`;
  if (state === 'Unhealthy') return html`Read ${logs}, and compare them with the health check in ${file}.`;
  const restarted = failures > 0 && ['Starting', 'Running', 'Healthy'].includes(state);
  if (!['BackOff', 'Failed'].includes(state) && !restarted) return null;
  if (code === 'pull_unauthorized') {
    return html`Check the image name in ${file}, and the registry's login in <a href="#/secrets">Secrets</a>.`;
  }
  if (code.startsWith('pull_')) return html`Check the image name in ${file}, and that ${board} can reach the registry.`;
  return html`Read ${logs}, then fix the cause or change ${file}.`;
}

// worst picks the instance to explain. A lost instance stays listed after it was replaced, so a failing replacement comes first.
const worst = (list) => list.find((i) => i.node && i.state !== 'Lost') ?? list.find((i) => i.node) ?? list[0];

const Lines = ({ log }) => log?.length > 0 && html`<pre>${folded(log.map(visible)).slice(-MAX_LINES).join('\n')}</pre>`;

function Trouble({ service: { name, down, good, crashing, wanted }, instance }) {
  const text = down ?? (crashing ? `${name} keeps crashing` : `${name} has ${good} of ${wanted} instances ready`);
  return html`
    <li>
      <p><strong><${Words} text=${text} />.</strong></p>
      ${instance.reason && instance.state !== 'Lost' && !text.includes(instance.reason) && html`<p>${instance.state}: <${Words} text=${instance.reason} /></p>`}
      <${Lines} log=${instance.log} />
      <p>${remedy(instance)}</p>
    </li>`;
}

/**
 * NextSteps links to the output of a failed revision, and to the files that it has changed.
 * @param {{app: {name: string, state: string, revision: number, running_revision: number}}} props
 */
function NextSteps({ app: { name, state, revision, running_revision: good } }) {
  const mayEdit = may('apps:write', name);
  const comparable = good > 0 && good !== revision;
  const diff = useLoad(mayEdit && comparable && `${appPath(name)}/project/diff?from=${good}&to=${revision}`);
  const tab = (label, query) => html`<a href="${link('apps', name)}?${new URLSearchParams(query)}">${label}</a>`;
  const edited = diff.data?.filter((f) => f.change !== 'removed').slice(0, MAX_FILES) ?? [];
  const files = edited.map(({ path }, i) => [i > 0 && ' or ', tab(path, { tab: 'compose', revision, file: path })]);
  const filesUnknown = !comparable || diff.error;
  const hasOutput = state === 'RolledBack' && may('logs:read', name);
  return html`
    <p>
      ${hasOutput && html`Read <a href=${link('logs', { app: name, replaced: 1 })}>the output of the replaced containers</a>. `}
      ${comparable && html`See ${tab(`what revision ${revision} changed`, { tab: 'revisions' })}. `}
      ${files.length > 0 && html`Fix the cause in ${files}.`}
      ${mayEdit && filesUnknown && html`Fix the cause in ${tab('the Compose file', { tab: 'compose', revision })}.`}
    </p>`;
}

// If brief is set, the details are collapsed, which leaves room for the rest of the page.
export function Status({ app, instances, brief }) {
  const cluster = useCluster();
  const closedPorts = cluster.status?.overview?.problems?.filter((p) => p.kind === 'PortClosed') ?? [];
  const alerts = [...cluster.alerts, ...closedPorts].filter((a) => a.app === app.name && !['AppDown', 'UpdateFailed'].includes(a.kind));
  const text = summary(app, instances);
  useEffect(() => announce(text), [text]);
  const explains = (service, i) => service.crashing || !['Running', 'Healthy'].includes(i.state);
  // A service on a lost node comes first, because it is the likely cause of other failures.
  const troubles = app.services.filter((s) => readyOf(s) < s.wanted && app.state !== 'Stopped')
    .map((service) => ({ service, instance: worst(instances.filter((i) => i.service === service.name && !i.completed && explains(service, i) && remedy(i))) }))
    .filter((t) => t.instance).sort((a, b) => (b.instance.state === 'Lost') - (a.instance.state === 'Lost'));
  // A service that is only starting or stopping has no remedy, but the notice must still name it.
  const waiting = app.state === 'Deploying' ? app.services.filter((s) => s.down && !troubles.some((t) => t.service === s)) : [];
  const failed = ['RolledBack', 'Paused'].includes(app.state);
  const calm = alerts.some((a) => a.severity !== 'info') ? 'warn' : 'ok';
  const tone = app.failing || app.services.some((s) => s.down || s.crashing) ? 'bad' : { Running: calm, Stopped: 'idle', Deploying: 'busy', RollingBack: 'busy' }[app.state] ?? 'warn';
  const explained = troubles.length > 0 && ['Running', 'Degraded', 'Paused'].includes(app.state);
  const details = html`
    ${app.reason && !explained && html`<p><${Words} text=${app.reason} /></p><${Lines} log=${troubles.some((t) => t.instance.log?.length) && app.state !== 'RolledBack' ? [] : app.log} />`}
    ${app.reason && explained && !troubles.some((t) => t.instance.log?.length) && html`<${Lines} log=${app.log} />`}
    ${failed && !troubles.length && html`<${NextSteps} app=${app} />`}
    ${waiting.slice(0, MAX_SERVICES).map((s) => html`<p><${Words} text=${s.down} />.</p>`)}
    ${app.unreachable?.map((line) => html`<p>${line}</p>`)}
    ${troubles.length + alerts.length > 0 && html`
      <ul class="troubles">
        ${troubles.slice(0, MAX_SERVICES).map((t) => html`<${Trouble} key=${t.service.name} ...${t} />`)}
        ${troubles.length > MAX_SERVICES && html`<li>Also not ready: ${troubles.slice(MAX_SERVICES).map((t) => t.service.name).join(', ')}.</li>`}
        ${alerts.slice(0, MAX_SERVICES).map((a) => html`<li><p><${Words} text=${a.message} /></p>${a.hint && html`<p>Hint: <${Words} text=${a.hint} /></p>`}</li>`)}
        ${alerts.length > MAX_SERVICES && html`<li><a href="#/alerts">All alerts</a></li>`}
      </ul>`}`;
  return html`
    <div class="notice ${tone}" id="app-status">
      <p><strong>${text}</strong></p>
      ${brief && (app.reason || troubles.length + alerts.length > 0) ? html`<details><summary>Details</summary>${details}</details>` : details}
    </div>`;
}
