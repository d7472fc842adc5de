// The buttons that change an app. Each says what it will do, and calls onDone with the API's Deployment.
import { call } from '../api.js';
import { ConfirmButton, Field, html, Problem, useEffect, useState } from '../ui.js';
import { Notes, ShortPlan } from './apps-plan.js';

export const appPath = (name) => `/apps/${encodeURIComponent(name)}`;

const post = ({ app, onDone }, verb, body = {}) => call('POST', `${appPath(app.name)}/${verb}`, body).then(onDone);

// DryRun shows what the masters would do if spec were wanted. It asks once: give it a new key with a new spec.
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
  if (stopped) return html`<p>The app stays stopped: this counts when you start it.</p>`;
  if (error) return html`<${Problem} error=${error} />`;
  if (!deployment) return html`<p class="muted" aria-busy="true">Asking what would change…</p>`;
  return html`<${ShortPlan} deployment=${deployment} /><${Notes} notes=${deployment.notes} />`;
}

function ScaleFields({ app, spec, service }) {
  const [text, setText] = useState(String(spec.services.find((s) => s.name === service)?.replicas ?? 0));
  const replicas = /^\d+$/.test(text) && Number(text) <= 1000 ? Number(text) : null;
  const scaled = { ...spec, services: spec.services.map((s) => (s.name === service ? { ...s, replicas } : s)) };
  return html`
    <${Field} label="Instances" name="replicas" type="number" min="0" max="1000" required value=${text} onInput=${(e) => setText(e.target.value)} />
    <div class="stack" aria-live="polite">
      ${replicas === null ? html`<p class="muted">Write a number from 0 to 1000.</p>` : html`<${DryRun} key=${replicas} app=${app} spec=${scaled} />`}
    </div>`;
}

// Scale gets as spec the revision that serves, which is what the masters scale.
export function Scale(props) {
  const { app, spec, service } = props;
  return html`
    <${ConfirmButton} label="Scale" name="Scale ${service}" title="Scale ${service}"
      effect="This makes a new revision. The next deploy of the Compose file sets its own number again."
      run=${(form) => post(props, 'scale', { [service]: Number(form.get('replicas')) })}>
      <${ScaleFields} app=${app} spec=${spec} service=${service} />
    <//>`;
}

export function RollBack(props) {
  const { app, spec } = props;
  return html`
    <${ConfirmButton} label="Roll back" name="Roll back to revision ${spec.revision}" title="Roll ${app.name} back to revision ${spec.revision}?"
      effect="Revision ${spec.revision} becomes a new revision. What is in volumes stays as it is now."
      run=${() => post(props, 'rollback', { revision: spec.revision })}>
      <div class="stack" aria-live="polite"><${DryRun} app=${app} spec=${spec} /></div>
    <//>`;
}

const containers = (n) => (n === 1 ? 'Its container is' : `Its ${n} containers are`);
const wanted = (app, service) => app.services.filter((s) => !service || s.name === service).reduce((sum, s) => sum + s.wanted, 0);

// Restart is of one service, or without one of the whole app.
export function Restart(props) {
  const { app, service } = props;
  const n = wanted(app, service);
  const effect = html`
    <p>${containers(n)} recreated${n > 1 && ', one after the other, as an update does'}. What has data, or is exclusive, stays on its node; the rest may move to a node with fewer containers.</p>
    <p>What was written in the old containers is gone, also in nameless volumes. Named volumes stay.</p>`;
  return html`
    <${ConfirmButton} label="Restart" name="Restart ${service ?? app.name}" title="Restart ${service ?? app.name}?" effect=${effect}
      run=${() => post(props, 'restart', service ? { services: [service] } : {})} />`;
}

// StopOrStart is one button, so that it keeps the focus when the app's state changes.
export function StopOrStart(props) {
  const { name, state, revision } = props.app;
  const [label, effect] = state === 'Stopped'
    ? ['Start', `Its containers start, with revision ${revision}.`]
    : ['Stop', `${containers(wanted(props.app))} stopped and kept, and so are its volumes. The app does not answer until you start it again.`];
  return html`
    <${ConfirmButton} label=${label} name="${label} ${name}" title="${label} ${name}?" effect=${effect} danger=${label === 'Stop'}
      run=${() => post(props, label.toLowerCase())} />`;
}
