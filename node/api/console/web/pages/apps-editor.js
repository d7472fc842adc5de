// Edits an app's Compose file and deploys it, after showing the changes.
import { call } from '../api.js';
import { useLoad, useSession } from '../state.js';
import { Field, html, link, Loading, Problem, useRef, useState } from '../ui.js';
import { appPath } from './apps-changes.js';
import { notesOf, Review } from './apps-plan.js';
import { quotedLines } from './deploy-files.js';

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
  const loaded = useLoad(`${appPath(app.name)}/config${revision ? `?${new URLSearchParams({ revision })}` : ''}`, [app.revision, app.state]);
  const [outcome, setOutcome] = useState({});
  const field = useRef();
  const draft = drafts.get(owner), base = draft?.base ?? loaded.data;
  if (!base) return loaded.error ? html`<${Problem} error=${loaded.error} />` : html`<${Loading} />`;
  const input = draft ?? { text: base.compose, base };
  // Each edit discards the plan, so that only a reviewed plan can be deployed.
  const edit = (text) => {
    if (text === base.compose) drafts.delete(owner);
    else drafts.set(owner, { text, base });
    setOutcome({});
  };
  const refusal = async (error) => ({
    error, quotes: await quotedLines([error.detail, ...(error.reasons ?? [])].join('\n'), [{ path: 'compose.yaml', file: new Blob([input.text]) }]),
  });
  const review = async (event) => {
    event.preventDefault();
    if (outcome.busy) return;
    const busy = { busy: true };
    setOutcome(busy);
    const next = await upload(input, true).then((plan) => ({ plan, reviewed: input }), refusal);
    setOutcome((shown) => (shown === busy ? next : shown));
  };
  const deploy = () => {
    setOutcome({ ...outcome, busy: true });
    upload(outcome.reviewed, false).then((answer) => {
      drafts.delete(owner);
      onDone({ notes: notesOf(answer) });
      if (!field.current) return; // the user has left the editor
      location.hash = link('apps', app.name);
      document.querySelector('main h1').focus();
    }, (error) => setOutcome({ error }));
  };
  return html`
    <form class="stack editor" onSubmit=${review}>
      ${draft && base.current !== app.revision && !outcome.busy && html`
        <p class="notice warn" role="status">Revision ${app.revision} was deployed while you were editing. Copy your changes, discard them, and edit the new file.</p>`}
      <${Field} label="Compose file of revision ${base.revision}" hint="Generated from the revision: variables are filled in, and comments are not kept. Your own file does not change.">
        <textarea ref=${field} rows=${Math.min(22, input.text.split('\n').length)} wrap="off" spellcheck=${false} autocapitalize="off" autocomplete="off"
          defaultValue=${base.compose} value=${input.text} onInput=${(e) => edit(e.target.value)} />
      <//>
      <div class="actions">
        <button class=${outcome.plan ? '' : 'primary'} aria-disabled=${outcome.busy ? 'true' : null}>Show the changes</button>
        ${draft && html`<button type="button" onClick=${() => { edit(base.compose); field.current.focus(); }}>Discard my changes</button>`}
      </div>
    </form>
    <${Review} outcome=${outcome} deploy=${deploy} />`;
}
