// Volumes, their copies and history, and backups.
import { call } from '../api.js';
import { everyApp, may, useCluster, useLoad } from '../state.js';
import { ConfirmButton, Facts, Field, html, link, Loading, Note, Page, Problem, Section, size, State, Table, Time, toneOf, useTick, Words } from '../ui.js';
import { actionsColumn, Loaded, named, Select, Stamp, useOutcome, useRecordsStyle } from './records.js';
import { EarlierFiles } from './volumes-files.js';
import { Targets } from './volumes-targets.js';

const tones = { protected: 'ok', current: 'ok', ok: 'ok', unprotected: 'warn', overdue: 'warn', inconsistent: 'warn', failed: 'bad', blocked: 'bad', failing: 'bad', lost: 'bad' };
const DiskState = ({ value }) => html`<${State} value=${value} tone=${tones[value] ?? 'busy'} />`;
const NodeLink = ({ name }) => html`<a href=${link('nodes', name)}>${name}</a>`;

const refOf = (v) => (v.app ? `${v.app}/${v.volume}` : v.name);
// A read-only path of a project has no page of its own.
const VolumeLink = ({ volume: v }) => (v.read_only
  ? html`<a href=${link('apps', v.app)}>${v.app}</a>: ${v.name}`
  : html`<a href=${link('volumes', refOf(v))}>${refOf(v)}</a>`);
const pathOf = (ref) => `/volumes/${encodeURIComponent(ref)}`;
const bytes = (n) => (n === undefined ? '' : size(n));

// With an ID, an operation continues if this page is closed. A master of version 1.0 would refuse the parameter.
const newOperation = (nodes) => (nodes.some((n) => n.role === 'master' && n.format < 6) ? '' : `?id=${crypto.randomUUID().slice(-12)}`);

// The stream includes neither volumes nor backups, so poll for them.
const useRefresh = (milliseconds) => [useCluster().alerts, useTick(milliseconds)];

function Protection({ volume: { disk, old, unsaved, read_only: readOnly }, backups }) {
  if (readOnly) return 'read-only, from the project, in no volume backup';
  if (unsaved) return html`<${State} value="old copy with unsaved writes" tone="warn" />`;
  if (old) return 'old copy, not used';
  const copies = disk?.copies.map((c) => c.node).join(', ');
  const verdict = (b) => (b.severity === 'info' ? html`<${Note} text=${b.summary} />` : b.summary && html`
    <div><${State} value=${b.summary} tone="${toneOf(b.severity)} wraps" /></div>`);
  return html`
    ${disk ? html`<${DiskState} value=${disk.state} />` : !backups.length && html`<${State} value="no copy or backup" tone="warn" />`}
    <${Note} text=${copies && `copy on ${copies}`} /><${Note} text=${disk?.problem} />${backups.map(verdict)}`;
}

function Backups({ rows, error, reload }) {
  const [outcome, report] = useOutcome();
  const run = (b) => async () => {
    const results = await call('POST', `/backups/runs?name=${encodeURIComponent(b.name)}`, {}).finally(reload);
    const failed = results.find((r) => r.error);
    report(failed ? `Cannot back up ${failed.name}: ${failed.error}` : `Backed up ${b.name}.`, failed && 'bad');
  };
  // One request backs up the data to all of its targets, so only its first row has a button.
  const sameData = (b) => rows.filter((other) => other.name === b.name);
  const titleOf = (b) => `Back up ${b.name} to ${sameData(b).map((other) => other.target).join(', ')}`;
  const mayRun = (b) => may('apps:write', b.app ?? everyApp) && !b.continuous && sameData(b)[0] === b;
  const columns = [
    { title: 'Data', cell: (b) => b.name },
    { title: 'Target', class: 'word', cell: (b) => b.target },
    { title: 'State', cell: (b) => html`<${DiskState} value=${b.state ?? 'unknown'} /><${Note} text=${b.error ?? b.waiting ?? b.archive?.inconsistent} />` },
    { title: 'Last', class: 'tight', cell: (b) => (b.last ? html`<${Time} value=${b.last} />` : 'never') },
    { title: 'Size', class: 'tight', cell: (b) => bytes(b.archive?.bytes ?? b.disk_bytes) },
    rows?.some(mayRun) && actionsColumn((b) => mayRun(b) && html`
      <${ConfirmButton} label="Back up" name=${titleOf(b)} title="${titleOf(b)} now?" run=${run(b)}
        effect="Keep this page open until the backup ends. Its services may be paused for a moment, or stopped if they are set to stop." />`),
  ];
  return html`
    <${Section} title="Backups">
      ${outcome}
      <${Loaded} from=${{ data: rows, error }} caption="Backups" columns=${columns} rowKey=${(b) => `${b.name} ${b.target}`}
        empty=${html`<${Words} text="No backups are scheduled. Add a target, then add \`backup: TARGET\` to a volume's \`x-piccolo\`." />`} />
    <//>`;
}

function List() {
  const refresh = useRefresh(5000);
  const { data, error } = useLoad('/volumes/copies?read_only=true', refresh);
  const backups = useLoad('/backups/status', refresh);
  const columns = [
    { title: 'Volume', cell: (v) => html`<${VolumeLink} volume=${v} /><${Note} text=${v.path ?? (v.target && `anonymous at ${v.target}`)} />` },
    { title: 'Node', class: 'word', cell: (v) => v.node_name && html`<${NodeLink} name=${v.node_name} />${v.as_of && html`<small>lost</small>`}` },
    { title: 'Protection', cell: (v) => backups.data && html`<${Protection} volume=${v} backups=${backups.data.filter((b) => b.name === refOf(v))} />` },
    { title: 'In use', class: 'tight', cell: (v) => (v.used_by?.length ? 'yes' : 'no') },
  ];
  const mirrored = new Set(data?.filter((v) => v.disk).map(refOf));
  return html`
    <${Page} title="Volumes" lead="Where the apps' data is, and what protects it.">
      <${Problem} error=${error} />
      ${(data || !error) && html`<${Table} caption="Volumes" columns=${columns} rows=${data} rowKey=${(v) => `${refOf(v)} ${v.node} ${!v.disk}`} empty="No volumes found." />`}
      <${Backups} ...${backups} rows=${backups.data?.map((b) => ({ ...b, continuous: mirrored.has(b.name) }))} />
      <${Targets} />
    <//>`;
}

function Actions({ id, volume: { disk, copies }, done }) {
  const here = disk?.writer ?? copies.find((c) => !c.old)?.node_name;
  const { nodes } = useCluster();
  const others = nodes.filter((n) => n.name !== here);
  const move = async (form) => {
    const moved = await call('POST', `${pathOf(id)}/move${newOperation(nodes)}`, { node: form.get('node') });
    done(`Moved ${moved.volumes.join(', ')} to ${moved.to}.`);
  };
  const snapshot = async (form) => {
    const { name } = await call('POST', snapshotPath(id, form.get('name').trim()), {});
    done(`Snapshot ${name} created.`);
  };
  return html`
    ${others.length > 0 && html`
      <${ConfirmButton} label="Move" title="Move ${id}?" run=${move}
        effect=${disk ? 'Its services stop briefly, once the destination has a copy.' : 'Its services stop while the files are copied. The old files are kept.'}>
        <${Select} label="To" name="node" options=${[['', 'The best node'], ...named(others)]} />
      <//>`}
    ${disk && html`
      <${ConfirmButton} label="Snapshot" title="Snapshot ${id}?" run=${snapshot} effect="This names the present state, so that you can restore it. Its services keep running.">
        <${Field} label="Name" name="name" required autocapitalize="none" autocomplete="off" />
      <//>`}`;
}

// localTime formats a time as the value of a datetime-local field.
const localTime = (ms) => new Date(ms - new Date(ms).getTimezoneOffset() * 60000).toISOString().slice(0, 19);

/**
 * withOffset adds this device's time zone to the value of a datetime-local field. Errors then use that zone too.
 * @param {string} value
 */
function withOffset(value) {
  const date = new Date(value);
  const minutes = -date.getTimezoneOffset();
  const offset = new Date(Math.abs(minutes) * 60000).toISOString().slice(11, 16);
  return `${localTime(date.getTime())}${minutes < 0 ? '-' : '+'}${offset}`;
}

/**
 * inSeconds rounds ranges inward, so that every second that the page shows can be restored.
 * @param {{from: string, to: string}[]} ranges
 */
const inSeconds = (ranges) => ranges
  .map(({ from, to }) => ({ from: Math.ceil(Date.parse(from) / 1000), to: Math.floor(Date.parse(to) / 1000) }))
  .filter(({ from, to }) => from <= to)
  .map(({ from, to }) => ({ from: new Date(from * 1000).toISOString(), to: new Date(to * 1000).toISOString() }));

const snapshotPath = (id, name) => `${pathOf(id)}/snapshots/${encodeURIComponent(name)}`;

const RemoveSnapshot = ({ id, name, done }) => html`
  <${ConfirmButton} label="Remove" name="Remove snapshot ${name}" title="Remove snapshot ${name} of ${id}?" danger
    effect="This cannot be undone. The state that it names may then be deleted from the history. The present contents do not change."
    run=${() => call('DELETE', snapshotPath(id, name)).then(() => done(`Snapshot ${name} removed.`))} />`;

// Restore returns a disk to a snapshot, or to a second within a range of its history.
function Restore({ id, point: { name, from, to }, done }) {
  const { nodes } = useCluster();
  const run = async (form) => {
    const restored = await call('POST', `/restores${newOperation(nodes)}`, { volume: id, ...(name ? { snapshot: name } : { at: withOffset(form.get('at')) }) });
    const [{ time, snapshot }] = restored;
    const state = name ? `snapshot ${name}` : `its state of ${new Date(time).toLocaleString()}`;
    done(`Restored ${restored.map((r) => r.volume).join(', ')} to ${state}.${snapshot ? ` Snapshot ${snapshot} has the previous contents.` : ''}`);
  };
  return html`
    <${ConfirmButton} label="Restore" name="Restore ${name ? `snapshot ${name}` : 'a time'}" title="Restore ${id}${name ? ` to snapshot ${name}` : ''}?" danger run=${run}
      effect="This also restores the other volumes on the same disk. Their services stop meanwhile, and the present contents are kept as a snapshot.">
      ${!name && html`<${Field} label="Time" hint="In this device's time zone." name="at" type="datetime-local" step="1" required min=${localTime(Date.parse(from))} defaultValue=${localTime(Date.parse(to))} />`}
    <//>`;
}

function Disk({ id, volume: { disk, history, data, unavailable_snapshots: away = [] }, done }) {
  const copies = [
    { title: 'Node', cell: (c) => html`<${NodeLink} name=${c.node} />` },
    { title: 'State', cell: (c) => html`<${DiskState} value=${c.state} />${c.progress > 0 && c.progress < 1 && ` ${Math.floor(c.progress * 100)}%`}<${Note} text=${c.problem} />` },
  ];
  const points = [...inSeconds(history?.ranges ?? []), ...history?.snapshots ?? [], ...away];
  const silent = history?.unreachable?.join(', ');
  const columns = [
    { title: 'Restore point', cell: (p) => (p.name ? `snapshot ${p.name}` : 'any second') },
    { title: 'Time', cell: (p) => (p.name ? html`<${Stamp} value=${p.time} />` : html`<${Stamp} value=${p.from} /> to <${Stamp} value=${p.to} />`) },
    { title: 'Stored on', cell: (p) => html`${p.nodes?.join(', ')} ${away.includes(p) && html`<${State} value="unavailable" tone="warn" />`}` },
    data && may('apps:write', data.app) && actionsColumn((p) => !away.includes(p) && html`
      <div class="actions">
        <${Restore} id=${id} point=${p} done=${done} />${p.name && html`<${RemoveSnapshot} id=${id} name=${p.name} done=${done} />`}
      </div>`),
  ];
  return html`
    <${Problem} error=${disk.problem && { detail: disk.problem, hint: disk.hint }} />
    <div class="card"><${Facts} items=${[
      ['State', html`<${DiskState} value=${disk.state} />`], ['Writer', html`<${NodeLink} name=${disk.writer} />`],
      ['Size', disk.used ? `${size(disk.used)} of ${size(disk.size)}` : size(disk.size)], ['Maximum loss', disk.max_loss === '0s' ? 'none' : disk.max_loss],
    ]} /></div>
    <${Section} title="Copies"><${Table} caption="Copies" columns=${copies} rows=${disk.copies} empty="No other node has a copy." /><//>
    <${Section} title="History">
      ${silent && html`<div class="notice warn"><p>No response from ${silent}. Any history that is stored only there is unavailable.</p></div>`}
      <${Table} caption="History" columns=${columns} rows=${points} empty=${silent ? 'No other node has a history.' : 'No history yet.'} />
    <//>`;
}

function Detail({ id }) {
  // A request for the details makes the nodes measure the files. The list needs no node, and shows when to repeat it.
  const list = useLoad('/volumes/copies', useRefresh(3000));
  const state = JSON.stringify(list.data?.filter((v) => refOf(v) === id));
  const { data, error, reload } = useLoad((list.data || list.error) && pathOf(id), [state, useTick(60000)]);
  const [outcome, report] = useOutcome();
  const { nodes } = useCluster();
  const files = data?.copies.filter((c) => !c.disk);
  const written = { title: 'Last write', cell: (c) => c.written && html`<${Time} value=${c.written} />` };
  const columns = [
    { title: 'Node', cell: (c) => html`<${NodeLink} name=${c.node_name} />${c.old && html`<small>old copy, not used</small>`}` },
    { title: 'Name', cell: (c) => html`<span class="mono">${c.name}</span>` },
    written,
    { title: 'Size', class: 'tight', cell: (c) => bytes(c.bytes) },
  ];
  const choices = [
    { title: 'Version', cell: (c) => (c.node ? c.place : c.source) },
    written,
    { title: 'Command', cell: (c) => html`<code>${c.command}</code>` },
  ];
  const done = (text) => { report(text); reload(); };
  const actions = data?.data && may('apps:write', data.data.app) && html`<${Actions} id=${id} volume=${data} done=${done} />`;
  return html`
    <${Page} title=${id} back=${{ href: link('volumes'), label: 'Volumes' }} actions=${actions}>
      ${outcome}
      <${Problem} error=${error} />
      ${!data && !error && html`<${Loading} />`}
      ${data?.choices && html`
        <${Section} title="No current data on a running node">
          <${Table} caption="Choices, best first" columns=${choices} rows=${data.choices} rowKey=${(c) => c.command} />
        <//>`}
      ${data?.disk && html`<${Disk} id=${id} volume=${data} done=${done} />`}
      ${data?.data?.protection && may('containers:exec', data.data.app) && html`
        <${EarlierFiles} key=${id} id=${id} app=${data.data.app} snapshots=${data.history?.snapshots} operation=${() => newOperation(nodes)} done=${done} />`}
      ${files?.length > 0 && html`<${Section} title="Files"><${Table} caption="Files" columns=${columns} rows=${files} rowKey=${(c) => c.node} /><//>`}
    <//>`;
}

export default function Volumes({ id }) {
  useRecordsStyle();
  return id ? html`<${Detail} id=${id} />` : html`<${List} />`;
}
