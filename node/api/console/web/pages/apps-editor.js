// Edits an app's Compose file and deploys it, after showing the changes.
import { call } from '../api.js';
import { Code } from '../code.js';
import { useLoad, useSession } from '../state.js';
import { html, link, Loading, Problem, useRef, useState } from '../ui.js';
import { appPath } from './apps-changes.js';
import { notesOf, Review } from './apps-plan.js';

const origins = {
  own: 'Your file, as you deployed it.',
  adjusted: 'Your file, with the values from variables, other files and later changes filled in.',
  generated: 'Generated from the revision, without your comments.',
};

// drafts keeps edits across page changes and expired sessions. A draft is {text, base}, where base is the edited file.
const drafts = new Map();

function upload({ text, base }, dryRun) {
  const form = new FormData();
  form.append('compose.yaml', new Blob([text]), 'file');
  return call('POST', `/console/deploy?${new URLSearchParams({ name: base.app, if_revision: base.current, ...(dryRun && { dry_run: 1 }) })}`, form);
}

export function Editor({ app, revision, onDone }) {
  const { role, user } = useSession();
  const owner = `${role} ${user} ${app.name} ${revision}`;
  const loaded = useLoad(`${appPath(app.name)}/compose${revision ? `?${new URLSearchParams({ revision })}` : ''}`, [app.revision, app.state.startsWith('Roll')]);
  const [outcome, setOutcome] = useState({});
  const form = useRef();
  const draft = drafts.get(owner), base = draft?.base ?? loaded.data;
  if (!base) return loaded.error ? html`<${Problem} error=${loaded.error} />` : html`<${Loading} />`;
  const input = draft ?? { text: base.compose, base };
  // Each edit discards the plan, so that only a reviewed plan can be deployed.
  const edit = (text) => {
    if (text === base.compose) drafts.delete(owner);
    else drafts.set(owner, { text, base });
    setOutcome({});
  };
  const review = async (event) => {
    event.preventDefault();
    if (outcome.busy) return;
    const busy = { busy: true };
    setOutcome(busy);
    const next = await upload(input, true).then((plan) => ({ plan, reviewed: input }), (error) => ({ error }));
    setOutcome((shown) => (shown === busy ? next : shown));
  };
  const deploy = () => {
    setOutcome({ ...outcome, busy: true });
    upload(outcome.reviewed, false).then((answer) => {
      drafts.delete(owner);
      onDone({ notes: notesOf(answer) });
      if (!form.current) return; // the user has left the editor
      location.hash = link('apps', app.name);
      document.querySelector('main h1').focus();
    }, (error) => setOutcome({ error }));
  };
  return html`
    <form class="stack" ref=${form} onSubmit=${review}>
      ${draft && base.current !== app.revision && !outcome.busy && html`
        <p class="notice warn" role="status">Revision ${app.revision} was deployed while you were editing. Copy your changes, discard them, and edit the new file.</p>`}
      <${Code} label="Compose file of revision ${base.revision}" hint="${origins[base.origin]} Copy your changes to your project, or its next deploy undoes them."
        saved=${base.compose} value=${input.text} onEdit=${edit} findings=${outcome.error?.findings} />
      <div class="actions">
        <button class=${outcome.plan ? '' : 'primary'} aria-disabled=${outcome.busy ? 'true' : null}>Show the changes</button>
        ${draft && html`<button type="button" onClick=${() => { edit(base.compose); form.current.querySelector('textarea').focus(); }}>Discard my changes</button>`}
      </div>
    </form>
    <${Review} outcome=${outcome} deploy=${deploy} />`;
}
