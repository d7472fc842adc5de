// Buttons that change an app. Each asks for confirmation, then calls onDone with the API's Deployment.
import { call } from '../api.js';
import { announce, ConfirmButton, count, Field, html, Problem, useEffect, useState } from '../ui.js';
import { KeptData } from './apps-kept.js';
import { Notes, ShortPlan } from './apps-plan.js';
import { verbatim } from './records.js';

export const appPath = (name) => `/apps/${encodeURIComponent(name)}`;

const post = ({ app, onDone }, verb, body = {}) => call('POST', `${appPath(app.name)}/${verb}`, body).then(onDone);

// DryRun shows the plan for deploying spec. It sends one request, so change its key when spec changes.
function DryRun({ app, spec }) {
  const [{ deployment, error }, setAnswer] = useState({});
  const stopped = app.state === 'Stopped';
  useEffect(() => {
    if (stopped) return undefined;
    const abort = new AbortController();
    const show = (answer) => abort.signal.aborted || setAnswer(answer);
    const timer = setTimeout(() => call('PUT', `${appPath(app.name)}?dry_run=1`, spec, abort.signal)
      .then((d) => show({ deployment: d }), (e) => show({ error: e })), 200);
    return () => { clearTimeout(timer); abort.abort(); };
  }, [stopped]);
  if (stopped) return html`<p>The app stays stopped. The change takes effect when you start it.</p>`;
  if (error) return html`<${Problem} error=${error} />`;
  if (!deployment) return html`<p class="muted" aria-busy="true">Computing the plan…</p>`;
  return html`<${ShortPlan} deployment=${deployment} /><${Notes} notes=${deployment.notes} />`;
}

function ScaleFields({ app, spec, service }) {
  const [text, setText] = useState(String(spec.services.find((s) => s.name === service)?.replicas ?? 0));
  const replicas = /^\d+$/.test(text) && Number(text) <= 1000 ? Number(text) : null;
  const scaled = { ...spec, services: spec.services.map((s) => (s.name === service ? { ...s, replicas } : s)) };
  return html`
    <${Field} label="Instances" name="replicas" type="number" min="0" max="1000" required value=${text} onInput=${(e) => setText(e.target.value)} />
    <div class="stack" aria-live="polite">
      ${replicas === null ? html`<p class="muted">Enter a number from 0 to 1000.</p>` : html`<${DryRun} key=${replicas} app=${app} spec=${scaled} />`}
    </div>`;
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
  return html`
    <${ConfirmButton} label="Roll back" name="Roll back to revision ${spec.revision}" title="Roll ${app.name} back to revision ${spec.revision}?"
      effect="This creates a new revision from revision ${spec.revision}. Data in volumes is not rolled back."
      run=${() => post(props, 'rollback', { revision: spec.revision })}>
      <div class="stack" aria-live="polite"><${DryRun} app=${app} spec=${spec} /></div>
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
