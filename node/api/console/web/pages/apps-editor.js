// Edits the files of an app's project and deploys them, after showing the changes.
import { call } from '../api.js';
import { drafts } from '../boot.js';
import { Code } from '../code.js';
import { useLoad, useSession } from '../state.js';
import { Field, html, link, Loading, Problem, useMemo, useRef, useState } from '../ui.js';
import { appPath } from './apps-changes.js';
import { addChoices, Review, reviewedChoices } from './apps-plan.js';

const origins = {
  own: 'Your file, as you deployed it.',
  adjusted: 'Your file, with the values from variables, other files and later changes filled in.',
  generated: 'Generated from the revision, without your comments.',
};

function fromProject({ project, spec, current }) {
  const texts = project.files.filter((f) => !f.omitted && !f.directory);
  return {
    app: spec.name,
    revision: spec.revision,
    current,
    project: spec.project_id,
    main: project.main,
    files: new Map(texts.map((f) => [f.path, f.text ?? ''])),
    omitted: project.files.filter((f) => f.omitted),
    hint: html`To get your changes on a laptop, run <code>piccolo app fetch ${spec.name} --update</code>.`,
  };
}

const fromFile = ({ app, revision, current, compose, origin }) => ({
  app,
  revision,
  current,
  main: 'compose.yaml',
  files: new Map([['compose.yaml', compose]]),
  omitted: [],
  hint: `${origins[origin]} Copy your changes to your project, or its next deploy undoes them.`,
});

// useBase loads the project of a revision, or a single Compose file if the cluster does not have all that it needs.
function useBase(app, revision) {
  const query = revision ? `?${new URLSearchParams({ revision })}` : '';
  const deps = [app.revision, app.state.startsWith('Roll')];
  const kept = useLoad(`${appPath(app.name)}/project${query}`, deps);
  const complete = kept.data?.project && !kept.data.project.options.needs;
  const needsFile = !complete && (kept.data || kept.error?.kind === 'not-found');
  const file = useLoad(needsFile && `${appPath(app.name)}/compose${query}`, deps);
  if (complete) return { ...kept, data: fromProject(kept.data) };
  return needsFile ? { ...file, data: file.data && fromFile(file.data) } : kept;
}

// A text area turns every line break into LF. upload restores those of a file with CRLF.
const savedText = (base, path) => base.files.get(path)?.replaceAll('\r\n', '\n');

function upload({ base, edits }, choices, dryRun) {
  const form = new FormData();
  const query = new URLSearchParams({ name: base.app, if_revision: base.current, ...(dryRun && { dry_run: 1 }) });
  if (base.project) {
    query.set('project', base.project);
    query.set('revision', base.revision);
  }
  if (!edits.has(base.main)) form.append(base.main, new Blob([base.files.get(base.main)]), 'file');
  for (const [path, text] of edits) {
    const lineBreak = base.files.get(path)?.includes('\r\n') ? '\r\n' : '\n';
    if (text === null) query.append('delete', path);
    else form.append(path, new Blob([text.replaceAll('\n', lineBreak)]), 'file');
  }
  return call('POST', `/console/deploy?${addChoices(query, choices)}`, form);
}

function FileChooser({ base, edits, path, onOpen }) {
  const paths = new Set([base.main, ...[...base.files.keys(), ...edits.keys()].sort()]);
  const state = (name) => {
    if (!edits.has(name)) return '';
    if (edits.get(name) === null) return ' (deleted)';
    return base.files.has(name) ? ' (edited)' : ' (new)';
  };
  return paths.size > 1 && html`
    <${Field} label="File">
      <select value=${path} onChange=${({ target }) => onOpen(target.value)}>
        ${[...paths].map((name) => html`<option key=${name} value=${name}>${name + state(name)}</option>`)}
      </select>
    <//>`;
}

function OtherFiles({ omitted, onAdd }) {
  const [path, setPath] = useState('');
  const add = (event) => {
    event.preventDefault();
    const name = path.trim().replace(/^\.\//, '');
    if (name) onAdd(name);
    setPath('');
  };
  return html`
    <details>
      <summary>Other files</summary>
      <form class="stack" onSubmit=${add}>
        ${omitted.length > 0 && html`
          <p>These files cannot be edited here, and stay as they are:</p>
          <ul>${omitted.map((f) => html`<li><span class="mono">${f.path}</span> (${f.omitted})</li>`)}</ul>`}
        <${Field} label="Path of a new file" hint="Relative to the project, such as conf/extra.conf." required
          autocapitalize="off" autocomplete="off" spellcheck=${false}
          value=${path} onInput=${({ target }) => setPath(target.value)} />
        <div class="actions"><button>Add the file</button></div>
      </form>
    </details>`;
}

// Editor opens `file`, or else the Compose file. Its draft is {base, edits}, where edits maps each path to its new text,
// or to null if the file is deleted.
export function Editor({ app, revision, file, onDone }) {
  const { role, user } = useSession();
  const owner = `${role} ${user} ${app.name} ${revision}`;
  const loaded = useBase(app, revision);
  const [outcome, setOutcome] = useState({});
  const [opened, setOpened] = useState(file);
  const form = useRef();
  const draft = drafts.get(owner);
  const input = draft ?? { base: loaded.data, edits: new Map() };
  const { base, edits } = input;
  const has = (name) => edits.has(name) || base?.files.has(name);
  const path = has(opened) ? opened : base?.main;
  const findings = useMemo(() => outcome.error?.findings?.filter((f) => f.file === path), [outcome.error, path]);
  if (!base) return loaded.error ? html`<${Problem} error=${loaded.error} />` : html`<${Loading} />`;

  // Each edit discards the plan, so that only a reviewed plan can be deployed.
  const edit = (name, text) => {
    const next = new Map(edits).set(name, text);
    if (text === (savedText(base, name) ?? null)) next.delete(name);
    if (next.size) drafts.set(owner, { base, edits: next });
    else drafts.delete(owner);
    setOutcome({});
  };
  const add = (name) => {
    if (!has(name)) edit(name, '');
    setOpened(name);
  };
  const discard = () => {
    drafts.delete(owner);
    setOutcome({});
    loaded.reload();
    (form.current.querySelector('textarea') ?? form.current.querySelector('select')).focus();
  };
  const review = async (choices) => {
    if (outcome.busy) return;
    const busy = { busy: true };
    setOutcome(busy);
    const next = await upload(input, choices, true).then((plan) => ({ plan, reviewed: input }), (error) => ({ error }));
    setOutcome((shown) => (shown === busy ? { ...next, choices } : shown));
    const faulty = next.error?.findings?.find((f) => has(f.file));
    if (faulty) setOpened(faulty.file);
  };
  const deploy = () => {
    setOutcome({ ...outcome, busy: true });
    upload(outcome.reviewed, reviewedChoices(outcome), false).then((answer) => {
      drafts.delete(owner);
      onDone({ warnings: answer.warnings });
      if (!form.current) return; // the user has left the editor
      location.hash = link('apps', app.name);
      document.querySelector('main h1').focus();
    }, (error) => setOutcome({ error }));
  };
  const saved = savedText(base, path);
  const deleted = edits.get(path) === null;
  const isMain = path === base.main;
  return html`
    <form class="stack" ref=${form} onSubmit=${(event) => { event.preventDefault(); review({}); }}>
      ${draft && base.current !== app.revision && !outcome.busy && html`
        <p class="notice warn" role="status">Revision ${app.revision} was deployed while you were editing. Copy your changes, discard them, and edit the new file.</p>`}
      <${FileChooser} ...${input} path=${path} onOpen=${setOpened} />
      ${deleted ? html`<p class="notice">The deploy deletes ${path} from the project.</p>` : html`
        <${Code} key=${path} label="${isMain ? 'Compose file' : path} of revision ${base.revision}" hint=${base.hint}
          language=${isMain || /\.ya?ml$/.test(path) ? 'yaml' : 'text'}
          saved=${saved} value=${edits.get(path) ?? saved} onEdit=${(text) => edit(path, text)} findings=${findings} />`}
      <div class="actions">
        <button class=${outcome.plan ? '' : 'primary'} aria-disabled=${outcome.busy ? 'true' : null}>Show the changes</button>
        ${draft && html`<button type="button" onClick=${discard}>Discard my changes</button>`}
        ${!isMain && html`
          <button type="button" onClick=${() => edit(path, deleted ? saved : null)}>${deleted ? 'Keep' : 'Delete'} this file</button>`}
      </div>
    </form>
    ${base.project && html`<${OtherFiles} omitted=${base.omitted} onAdd=${add} />`}
    <${Review} outcome=${outcome} deploy=${deploy} choose=${review} />`;
}
