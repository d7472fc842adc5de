// Lists the files of a backup or a snapshot, and downloads or restores one.
import { call, request } from '../api.js';
import { may } from '../state.js';
import { ConfirmButton, Field, html, Problem, Section, size, Table, useState } from '../ui.js';
import { actionsColumn, Select, Stamp } from './records.js';

/**
 * @typedef {{path: string, type: string, bytes: number, modified: string}} PastFile
 * @typedef {{key?: string, at?: string, snapshot?: string}} State
 * @typedef {{state: State, path: string, time: string, files: PastFile[], omitted?: number}} Listing
 */

/**
 * @param {object} props
 * @param {string} props.id is APP/VOLUME.
 * @param {string} props.app
 * @param {{name: string}[]} [props.snapshots]
 * @param {() => string} props.operation returns the query that names a new operation.
 * @param {(text: string) => void} props.done
 */
export function EarlierFiles({ id, app, snapshots = [], operation, done }) {
  const route = `/volumes/${encodeURIComponent(id)}/files`;
  const [shown, setShown] = useState(/** @type {Listing | undefined} */ (undefined));
  const [progress, setProgress] = useState(/** @type {{busy?: boolean, error?: unknown}} */ ({}));

  /** @type {(state: State, path: string) => Promise<void>} */
  const list = async (state, path) => setShown({ state, path, ...await call('POST', `${route}/list`, { ...state, path }) });
  /** @param {FormData} form */
  const open = async (form) => {
    const key = await /** @type {File} */ (form.get('key')).text();
    const at = String(form.get('at'));
    await list({ key, snapshot: String(form.get('snapshot') ?? ''), at: at ? new Date(at).toISOString() : undefined }, '');
  };
  /** @param {() => Promise<void>} work */
  const onClick = (work) => () => {
    setProgress({ busy: true });
    work().then(() => setProgress({}), (error) => setProgress({ error }));
  };

  /** @param {Listing} listing */
  const contents = ({ state, path, time, files, omitted }) => {
    /** @param {PastFile} f */
    const download = async (f) => {
      const response = await request('POST', `${route}/download`, { ...state, path: f.path });
      const href = URL.createObjectURL(await response.blob());
      Object.assign(document.createElement('a'), { href, download: f.path.split('/').pop() }).click();
      setTimeout(() => URL.revokeObjectURL(href), 60000);
    };
    /** @param {PastFile} f */
    const restore = async (f) => {
      const { replaced } = await call('POST', `${route}/restore${operation()}`, { ...state, path: f.path });
      done(`Restored ${f.path}.${replaced ? ' What it replaced is kept as an old copy.' : ''}`);
    };
    /** @type {(label: string, to: string) => object} */
    const enter = (label, to) => html`<button type="button" disabled=${progress.busy} onClick=${onClick(() => list(state, to))}>${label}</button>`;
    /** @type {{title: string, cell: (f: PastFile) => unknown}[]} */
    const columns = [
      { title: 'Path', cell: (f) => (f.type === 'directory' ? enter(`${f.path}/`, f.path) : f.path) },
      { title: 'Size', cell: (f) => f.type === 'file' && size(f.bytes) },
      { title: 'Modified', cell: (f) => new Date(f.modified).toLocaleString() },
      actionsColumn((/** @type {PastFile} */ f) => html`
        <div class="actions">
          ${f.type === 'file' && html`<button type="button" aria-label="Download ${f.path}" disabled=${progress.busy} onClick=${onClick(() => download(f))}>Download</button>`}
          ${may('apps:write', app) && html`
            <${ConfirmButton} label="Restore" name="Restore ${f.path}" title="Restore ${f.path}?" danger run=${() => restore(f)}
              effect="The services keep running. What this replaces is kept as an old copy." />`}
        </div>`),
    ];
    return html`
      <p>The state of <${Stamp} value=${time} />. ${omitted && `${omitted} more files are not listed.`} ${path && enter('Parent directory', path.replace(/\/?[^/]*$/, ''))}</p>
      <${Problem} error=${progress.error} />
      <${Table} caption="Earlier files" columns=${columns} rows=${files} rowKey=${(/** @type {PastFile} */ f) => f.path} empty="The directory is empty." />`;
  };

  const browse = html`
    <${ConfirmButton} label="List files" title="List earlier files of ${id}" run=${open}
      effect="A backup needs the recovery key, which is not stored. The history of a protected volume needs only a time or a snapshot.">
      <${Field} label="Recovery key" name="key" type="file" />
      <${Field} label="Time" hint="The default is the newest backup." name="at" type="datetime-local" step="1" />
      ${snapshots.length > 0 && html`<${Select} label="Snapshot" name="snapshot" options=${[['', 'None'], ...snapshots.map((s) => [s.name, s.name])]} />`}
    <//>`;
  return html`<${Section} title="Earlier files" actions=${browse}>${shown && contents(shown)}<//>`;
}
