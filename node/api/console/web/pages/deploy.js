// The deploy page: choose a Compose file, review the plan, confirm.
import { call } from '../api.js';
import { drafts } from '../boot.js';
import { Code } from '../code.js';
import { useSession } from '../state.js';
import { count, Field, html, link, Page, size, Time, useEffect, useLayoutEffect, useRef, useState, useStyle } from '../ui.js';
import { addChoices, Review, reviewedChoices } from './apps-plan.js';
import { checkSize, chosen, defaultName, dropped, quotedLines, readProject } from './deploy-files.js';

const EXAMPLE = 'services:\n  web:\n    image: nginx\n    ports: ["8080:80"]';

// keptName drops an app name derived from a folder. Otherwise the next file would replace that app.
const keptName = ({ project, name }) => (project?.folder ? '' : name);

function filesOf({ project, text }) {
  if (project) return project.files;
  if (!text.trim()) throw { detail: 'No Compose file provided.', hint: 'Paste a Compose file, or choose a file or folder.' };
  return [{ path: 'compose.yaml', file: new Blob([text]) }];
}

function upload(input, limit, dryRun, choices) {
  const files = [...filesOf(input), ...(input.env.trim() ? [{ path: ':env', file: new Blob([input.env]) }] : [])];
  checkSize(files, limit);
  const form = new FormData();
  for (const { path, file } of files) form.append(path, file, 'file');
  const query = Object.entries({ dry_run: dryRun && '1', name: input.name.trim(), file: input.project?.main }).filter(([, value]) => value);
  return call('POST', `/console/deploy?${addChoices(new URLSearchParams(query), choices)}`, form);
}

// useDeploy holds the input and the outcome of the latest step: {busy}, {plan} or {error, quotes}.
// Each edit discards the plan, so that only a reviewed plan can be deployed.
function useDeploy({ upload_limit: limit, user, role }) {
  const owner = `${role} ${user}`;
  const [input, setInput] = useState(drafts.get(owner) ?? { text: '', name: '', env: '', project: null });
  useLayoutEffect(() => {
    if (input.project || input.text || input.env) drafts.set(owner, input);
    else drafts.delete(owner);
  }, [input]);
  const [outcome, setOutcome] = useState({});
  const newest = useRef(0);
  // A layout effect is cleaned up at once, so an answer that arrives after the user has left cannot navigate to the app.
  useLayoutEffect(() => () => { newest.current++; }, []);
  async function step(busy, work) {
    const id = ++newest.current;
    const current = () => id === newest.current;
    setOutcome(busy);
    const next = await work(current).catch((error) => ({ error }));
    if (current()) setOutcome(next);
  }
  async function tryOut(what, choices) {
    const files = filesOf(what);
    try {
      return { plan: await upload(what, limit, true, choices), choices };
    } catch (error) {
      return { error, choices, quotes: await quotedLines(error.findings ?? [], files) };
    }
  }
  return {
    input, outcome,
    edit(change) { newest.current++; setOutcome({}); setInput((old) => ({ ...old, ...change })); },
    plan: (choices) => step({ busy: true }, () => tryOut(input, choices)),
    open: (listing) => step({ busy: true }, async (current) => {
      const project = await readProject(await listing, limit);
      const next = { ...input, project, name: project.folder ? await defaultName(project) : keptName(input) };
      if (!current()) return {};
      setInput(next);
      return tryOut(next);
    }),
    deploy: () => step({ ...outcome, busy: true }, async (current) => {
      const answer = await upload(input, limit, false, reviewedChoices(outcome));
      drafts.delete(owner);
      if (current()) {
        history.pushState({ warnings: answer.warnings }, '', link('apps', answer.app));
        dispatchEvent(new Event('hashchange'));
      }
      return {};
    }),
  };
}

// useDrop accepts files dropped anywhere on the page. Otherwise the browser would navigate to a file that misses the drop zone.
function useDrop(onFiles) {
  const [over, setOver] = useState(false);
  useEffect(() => {
    const listener = (event) => {
      if (!event.dataTransfer.types.includes('Files')) return;
      event.preventDefault();
      setOver(event.type === 'dragover');
      if (event.type === 'drop') onFiles(dropped(event.dataTransfer));
    };
    const types = ['dragover', 'dragleave', 'drop'];
    types.forEach((type) => addEventListener(type, listener));
    return () => types.forEach((type) => removeEventListener(type, listener));
  });
  return over;
}

function Chooser({ label, id, onFiles, ...attributes }) {
  const input = useRef();
  const onChange = ({ target }) => {
    if (target.files.length) onFiles(chosen(target));
    target.value = ''; // allow choosing the same file again after it is fixed
  };
  return html`
    <button type="button" onClick=${() => input.current.click()}>${label}</button>
    <input type="file" id=${id} hidden ref=${input} onChange=${onChange} ...${attributes} />`;
}

function Project({ input, edit }) {
  const { project } = input;
  const { folder, files, bytes, skipped, candidates, standard, main, readAt } = project;
  const forget = () => { document.querySelector('.drop button').focus(); edit({ project: null, name: keptName(input) }); };
  return html`
    <div class="section-head">
      <p><strong>${folder || main || standard}</strong> <span class="muted">${count(files.length, 'file')}, ${size(bytes)}, read <${Time} value=${readAt} />${skipped.length > 0 && `; skipped: ${skipped.join(', ')}`}</span></p>
      <button type="button" class="small" onClick=${forget}>Paste a file instead</button>
    </div>
    ${files.length > 1 && html`<details><summary>Files to upload</summary><ul class="mono">${files.map((f) => html`<li>${f.path}</li>`)}</ul></details>`}
    ${candidates.length > 1 && html`
      <${Field} label="Compose file">
        <select value=${main || standard} onChange=${({ target }) => edit({ project: { ...project, main: target.value === standard ? '' : target.value } })}>
          ${candidates.map((path) => html`<option value=${path}>${path}</option>`)}
        </select>
      <//>`}`;
}

export default function Deploy() {
  useStyle('pages/deploy.css');
  const session = useSession();
  const { input, outcome, edit, plan, open, deploy } = useDeploy(session);
  const over = useDrop(open);
  const [hadVariables] = useState(input.env !== '');
  const bind = (name) => ({ name, value: input[name], autocapitalize: 'off', autocomplete: 'off', spellcheck: false, onInput: (e) => edit({ [name]: e.target.value }) });
  const submit = (event) => { event.preventDefault(); if (!outcome.busy) plan(); };
  return html`
    <${Page} title="Deploy" lead="Create or update an app from a Compose file. You can review the plan first.">
      <form class="card stack" onSubmit=${submit}>
        <div class="drop ${over ? 'over' : ''}">
          <p>Drop a Compose file or its folder here <small>At most ${size(session.upload_limit)}. Choose the folder if the file references other files.</small></p>
          <div class="actions">
            <${Chooser} label="Choose files" id="choose-files" multiple onFiles=${open} />
            <${Chooser} label="Choose a folder" id="choose-folder" webkitdirectory onFiles=${open} />
          </div>
        </div>
        ${input.project ? html`<${Project} input=${input} edit=${edit} />` : html`
          <${Code} label="Or paste a Compose file" placeholder=${EXAMPLE} value=${input.text} onEdit=${(text) => edit({ text })} findings=${outcome.error?.findings} />`}
        <${Field} label="App name" hint="Leave empty if the file sets a name. An existing app with this name is updated." ...${bind('name')} />
        <details open=${hadVariables}>
          <summary>Variables</summary>
          <${Field} label="Variables for the file" hint="One NAME=value per line. They override .env."><textarea rows="3" ...${bind('env')} /><//>
        </details>
        <div class="actions">
          <button type="submit" class=${outcome.plan ? '' : 'primary'} aria-disabled=${outcome.busy ? 'true' : null}>${outcome.busy && !outcome.plan ? 'Reading…' : 'Show the plan'}</button>
        </div>
      </form>
      <${Review} outcome=${outcome} deploy=${deploy} choose=${plan} />
    <//>`;
}
