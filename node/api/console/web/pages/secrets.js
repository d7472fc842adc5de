// Secrets and configs. A secret's content can be replaced, but never displayed.
import { call } from '../api.js';
import { everyApp, may, useCluster, useLoad } from '../state.js';
import { ConfirmButton, Field, html, link, Loading, Note, Page, Problem, Section, size, Time } from '../ui.js';
import { actionsColumn, Loaded, UsedBy, useOutcome, useRecordsStyle } from './records.js';

const MAX_BYTES = 256 << 10;
const pathOf = (kind, name) => `/${kind}s/${encodeURIComponent(name)}`;
const isLogin = (kind, file) => kind === 'secret' && !file.app && file.name.startsWith('registry-');
const mayChange = (file) => !file?.app && may('apps:write', everyApp);

async function contentOf(form) {
  const blob = form.get('file').name ? form.get('file') : new Blob([form.get('text')]);
  if (!blob.size) throw { detail: 'the content is empty', hint: 'enter a text or choose a file' };
  if (blob.size > MAX_BYTES) throw { detail: `the content is too large: the limit is ${size(MAX_BYTES)}` };
  return btoa(Array.from(new Uint8Array(await blob.arrayBuffer()), (byte) => String.fromCharCode(byte)).join(''));
}

// textOf decodes a config. It returns null unless the content is text.
function textOf({ content = '' }) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(Uint8Array.from(atob(content), (c) => c.charCodeAt(0)));
    return text.includes('\0') ? null : text;
  } catch {
    return null;
  }
}

/** @param {string[]} users */
const updates = (users) => `The services of ${users.join(', ')} that use it are updated. `
  + 'If that update fails or you roll it back, the app gets the earlier content again.';

// Store creates a secret or config, or replaces the content of `file`. text is the initial content.
function Store({ kind, file, text, done }) {
  const run = async (form) => {
    const name = file?.name ?? form.get('name').trim();
    const body = { content: await contentOf(form) };
    if (!file && (await call('PUT', `${pathOf(kind, name)}?dry_run=1`, body)).version) {
      throw { detail: `${kind} ${name} already exists`, hint: 'choose another name, or change the existing one' };
    }
    const { changed } = await call('PUT', pathOf(kind, name), body);
    done(changed ? `Stored ${kind} ${name}.` : `The content of ${kind} ${name} is unchanged.`);
  };
  const words = file ? { label: 'Change', name: `Change ${kind} ${file.name}`, title: `Change ${kind} ${file.name}` } : { label: `Add a ${kind}` };
  const loginHint = kind === 'secret'
    ? ' For the login of a registry, name it `registry-HOST`, with `_` before a port, and enter `USER:PASSWORD`.'
    : '';
  const effect = file
    ? `This replaces the content.${file.used_by?.length ? ` ${updates(file.used_by)}` : ''}`
    : `To use it, declare it under \`${kind}s\` in a Compose file, with \`external: true\`.${loginHint}`;
  return html`
    <${ConfirmButton} ...${words} effect=${effect} run=${run}>
      ${!file && html`<${Field} label="Name" name="name" required autocapitalize="none" autocomplete="off" />`}
      <${Field} label="Content"><textarea name="text" rows=${kind === 'secret' ? 3 : 12} defaultValue=${text ?? ''} spellcheck=${false} autocapitalize="off" autocomplete="off" /><//>
      <${Field} label="Or use a file" name="file" type="file" />
    <//>`;
}

function Files({ kind, title }) {
  const stored = useLoad(`/${kind}s`, [useCluster().apps]);
  const files = { ...stored, data: stored.data?.filter((f) => !f.project) };
  const [outcome, report] = useOutcome();
  const done = (text) => { report(text); files.reload(); };
  const name = (f) => (kind === 'config' && may('configs:read') ? html`<a href=${link('secrets', f.name)}>${f.of ?? f.name}</a>` : f.of ?? f.name);
  const usedBy = (f) => (isLogin(kind, f) && !f.used_by?.length ? 'image pulls' : html`<${UsedBy} apps=${f.used_by} />`);
  const buttons = (f) => mayChange(f) && html`
    <div class="actions">
      ${kind === 'secret' && html`<${Store} kind=${kind} file=${f} done=${done} />`}
      ${!f.used_by?.length && html`
        <${ConfirmButton} label="Remove" name="Remove ${kind} ${f.name}" title="Remove ${kind} ${f.name}?" danger
          effect="${isLogin(kind, f) ? 'Nodes can no longer pull images with this login. ' : ''}This cannot be undone."
          run=${() => call('DELETE', pathOf(kind, f.name)).then(() => done(`Removed ${kind} ${f.name}.`))} />`}
    </div>`;
  return html`
    <${Section} title=${title} actions=${mayChange() && html`<${Store} kind=${kind} done=${done} />`}>
      ${outcome}
      <${Loaded} from=${files} caption=${title} empty="No ${kind}s found." columns=${[
        { title: 'Name', cell: (f) => html`${name(f)}<${Note} text=${f.app && `deployed with ${f.app}`} />` },
        { title: 'Used by', cell: usedBy },
        { title: 'Size', class: 'num', cell: (f) => size(f.bytes) },
        { title: 'Stored', cell: (f) => html`<${Time} value=${f.created_at} /> <span class="muted">by ${f.by}</span>` },
        files.data?.some(mayChange) && actionsColumn(buttons),
      ]} />
    <//>`;
}

function Config({ name }) {
  const { data, error, reload } = useLoad(pathOf('config', name));
  const [outcome, report] = useOutcome();
  const text = data && textOf(data);
  return html`
    <${Page} title=${data?.of ?? name} back=${{ href: link('secrets'), label: 'Secrets and configs' }}
      lead=${data?.app && `This config was deployed with ${data.app}. To change it, deploy the app from its folder.`}
      actions=${data && mayChange(data) && html`<${Store} kind="config" file=${data} text=${text} done=${(t) => { report(t); reload(); }} />`}>
      ${outcome}
      <${Problem} error=${error} />
      ${data ? html`<pre class="card">${text ?? `${size(data.bytes)} of binary data`}</pre>` : !error && html`<${Loading} />`}
    <//>`;
}

export default function Secrets({ id }) {
  useRecordsStyle();
  return id ? html`<${Config} name=${id} />` : html`
    <${Page} title="Secrets and configs" lead="Files that the cluster stores and mounts into containers. A secret's content is never shown.">
      <${Files} kind="secret" title="Secrets" /><${Files} kind="config" title="Configs" />
    <//>`;
}
