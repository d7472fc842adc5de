// Buttons that change an app. Each asks for confirmation, then calls onDone with the API's Deployment.
import { call } from '../api.js';
import { announce, ConfirmButton, count, Field, html, Problem, useState } from '../ui.js';
import { KeptData } from './apps-kept.js';
import { Diff, Notes, ShortPlan } from './apps-plan.js';
import { Preview } from './preview.js';
import { verbatim } from './records.js';

export const appPath = (name) => `/apps/${encodeURIComponent(name)}`;

const post = ({ app, onDone }, verb, body = {}) => call('POST', `${appPath(app.name)}/${verb}`, body).then(onDone);

/** @param {{stopped?: boolean, summary?: object[], missing?: string[], notes?: string[]}} deployment */
const showPlan = (deployment) => html`
  ${deployment.summary?.length > 0 && html`<${Diff} changes=${deployment.summary} />`}
  ${deployment.stopped
    ? html`<p>The app stays stopped. The change takes effect when you start it.</p>`
    : html`<${ShortPlan} deployment=${deployment} />`}
  <${Problem} error=${deployment.missing && `these secrets or configs do not exist: ${deployment.missing.join(', ')}`} />
  <${Notes} notes=${deployment.notes} />`;

/**
 * DryRun previews what `post` would do with the same verb and body.
 * @param {{app: {name: string, generation: number, state: string}, verb: string, body: object}} props
 */
const DryRun = ({ app, verb, body }) => html`
  <${Preview} path="${appPath(app.name)}/${verb}" body=${body} version="${app.generation} ${app.state}" show=${showPlan} />`;

function ScaleFields({ app, spec, service }) {
  const [text, setText] = useState(String(spec.services.find((s) => s.name === service)?.replicas ?? 0));
  const replicas = /^\d+$/.test(text) && Number(text) <= 1000 ? Number(text) : null;
  return html`
    <${Field} label="Instances" name="replicas" type="number" min="0" max="1000" required value=${text} onInput=${(e) => setText(e.target.value)} />
    ${replicas === null
      ? html`<p class="muted" role="status">Enter a number from 0 to 1000.</p>`
      : html`<${DryRun} app=${app} verb="scale" body=${{ [service]: replicas }} />`}`;
}

// Scale changes a service's replica count. spec must be the running revision, which is the one the masters scale.
export function Scale(props) {
  const { app, spec, service } = props;
  return html`
    <${ConfirmButton} label="Scale" name="Scale ${service}" title="Scale ${service}"
      effect="This creates a new revision. The next deploy resets the replica count to the one in the Compose file."
      run=${(form) => post(props, 'scale', { [service]: Number(form.get('replicas')) })}>
      <${ScaleFields} app=${app} spec=${spec} service=${service} />
    <//>`;
}

export function RollBack(props) {
  const { app, spec } = props;
  const body = { revision: spec.revision };
  return html`
    <${ConfirmButton} label="Roll back" name="Roll back to revision ${spec.revision}" title="Roll ${app.name} back to revision ${spec.revision}?"
      effect="This creates a new revision from revision ${spec.revision}. Data in volumes is not rolled back."
      run=${() => post(props, 'rollback', body)}>
      <${DryRun} app=${app} verb="rollback" body=${body} />
    <//>`;
}

const wanted = (app, service) => app.services.filter((s) => !service || s.name === service).reduce((sum, s) => sum + s.wanted, 0);

// Restart restarts one service, or the whole app if service is not set.
export function Restart(props) {
  const { app, service } = props;
  const n = wanted(app, service);
  const effect = html`
    <p>This recreates ${count(n, 'container')}${n > 1 && ', one at a time, like an update'}. Instances that have data or are exclusive stay on their node; others may move to a node with fewer containers.</p>
    <p>Files outside volumes and bind mounts are lost.</p>`;
  return html`
    <${ConfirmButton} label="Restart" name="Restart ${service ?? app.name}" title="Restart ${service ?? app.name}?" effect=${effect}
      run=${() => post(props, 'restart', service ? { services: [service] } : {})} />`;
}

export function Pull(props) {
  const { app } = props;
  return html`
    <${ConfirmButton} label="Update images" name="Update images of ${app.name}" title="Update the images of ${app.name}?"
      effect="This checks the registries for newer images with the same tags, and deploys them as a new revision. Only services with a newer image restart. A revision that fails is rolled back."
      run=${() => post(props, 'pull')} />`;
}

// StopOrStart acts on one service, or on the whole app if service is not set. It is a single button so that it keeps the focus.
export function StopOrStart(props) {
  const { app, service } = props;
  const name = service ?? app.name;
  const [label, effect] = (service ? app.services.find((s) => s.name === service).stopped : app.state === 'Stopped')
    ? ['Start', `This starts the containers of revision ${app.revision}.`]
    : ['Stop', `This stops ${count(wanted(app, service), 'container')}. Containers and volumes are kept. The ${service ? 'service' : 'app'} is unavailable until you start it again.`];
  return html`
    <${ConfirmButton} label=${label} name="${label} ${name}" title="${label} ${name}?" effect=${effect} danger=${label === 'Stop'}
      run=${() => post(props, label.toLowerCase() + (service ? `?${new URLSearchParams({ service })}` : ''))} />`;
}

export function Remove({ app }) {
  const effect = html`
    <p>This removes ${count(wanted(app), 'container')}, all revisions, and the Compose file, secrets and configs that were deployed with the app. It cannot be undone.</p>
    <${KeptData} app=${app.name} />`;
  const run = async (form) => {
    if (form.get('name').trim() !== app.name) throw { detail: 'the name does not match', hint: `enter ${app.name} to remove the app` };
    await call('DELETE', appPath(app.name));
    announce(`App ${app.name} removed.`);
    location.replace('#/apps');
  };
  return html`
    <${ConfirmButton} label="Remove" name="Remove ${app.name}" title="Remove ${app.name}?" danger effect=${effect} run=${run}>
      <${Field} label="Name of the app" hint="Enter it to confirm." name="name" required ...${verbatim} />
    <//>`;
}
