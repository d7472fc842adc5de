// What the deploy page uploads: the files that somebody chose or dropped, as {path, file}.
import { size } from '../ui.js';

const SKIPPED = new Set(['.git', '.hg', '.svn', '.idea', '.vscode', '.venv', 'node_modules', '__pycache__', '.DS_Store', 'Thumbs.db']);
const STANDARD_NAMES = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml'];
const MAX_FILES = 500;
const SMALLER = 'Choose a folder with only the Compose file and the files that it names, or use `piccolo deploy`.';

const invalid = (detail, hint) => ({ kind: 'invalid', detail, hint });
const tooMany = () => invalid(`The folder has more than ${MAX_FILES} files.`, SMALLER);

// chosen lists the files of an <input type=file>.
export function chosen(input) {
  const files = [], skipped = new Set();
  for (const file of input.files) {
    const path = file.webkitRelativePath || file.name;
    const name = path.split('/').find((part) => SKIPPED.has(part));
    if (name) skipped.add(name);
    else files.push({ path, file });
  }
  return { files, skipped };
}

// dropped lists the files of a drop. It must be called during the event: the browser empties the items after it.
export async function dropped(transfer) {
  const files = [], skipped = new Set(), queue = [];
  for (const item of transfer.items) {
    if (item.kind !== 'file') continue;
    const entry = item.webkitGetAsEntry(), file = item.getAsFile();
    if (entry) queue.push(entry);
    else files.push({ path: file.name, file });
  }
  for (const entry of queue) {
    if (SKIPPED.has(entry.name)) {
      skipped.add(entry.name);
    } else if (entry.isFile) {
      files.push({ path: entry.fullPath.slice(1), file: await new Promise((ok, fail) => entry.file(ok, fail)) });
    } else {
      const reader = entry.createReader();
      for (let more; (more = await new Promise((ok, fail) => reader.readEntries(ok, fail))).length;) queue.push(...more);
    }
    if (queue.length > 4 * MAX_FILES) throw tooMany();
  }
  return { files, skipped };
}

// checkSize refuses files that are over the limit, by their sizes alone.
export function checkSize(files, limit) {
  if (files.length > MAX_FILES) throw tooMany();
  const total = files.reduce((sum, f) => sum + f.file.size, 0);
  if (total <= limit) return total;
  const largest = files.reduce((a, b) => (b.file.size > a.file.size ? b : a));
  throw {
    kind: 'too-large', hint: SMALLER,
    detail: `That is ${size(total)}, and an upload may have ${size(limit)}. The largest file is ${largest.path} with ${size(largest.file.size)}.`,
  };
}

// readProject checks a list and copies its files into memory, so that what is deployed is what was planned.
// Its `main` is empty where the files have a standard name: the master then merges the override file, too.
export async function readProject({ files, skipped }, limit) {
  if (!files.length) throw invalid('There is no file in that.', 'Choose a Compose file, or the folder that has it.');
  const top = files[0].path.split('/')[0];
  const folder = files.every((f) => f.path.startsWith(top + '/')) ? top : '';
  if (folder) files = files.map((f) => ({ ...f, path: f.path.slice(folder.length + 1) }));
  const bytes = checkSize(files, limit);
  const paths = files.map((f) => f.path).sort();
  const candidates = paths.length === 1 ? paths : paths.filter((path) => /\.ya?ml$/i.test(path));
  if (!candidates.length) {
    throw invalid(`There is no Compose file among these ${paths.length} files.`, 'Its name ends in .yaml or .yml, as compose.yaml does.');
  }
  const standard = STANDARD_NAMES.find((name) => paths.includes(name));
  const copies = await Promise.all(files.map(async (f) => ({ path: f.path, file: new Blob([await f.file.arrayBuffer()]) })));
  const main = standard ? '' : candidates.find((path) => !path.includes('/')) ?? candidates[0];
  return { folder, files: copies, bytes, skipped: [...skipped].sort(), candidates, standard, main };
}

// defaultName is the folder's name as Compose makes it an app's, unless the files name the app themselves.
export async function defaultName({ folder, files, main, standard }) {
  const text = (path) => files.find((f) => f.path === path)?.file.text() ?? '';
  if (/^["']?name["']?\s*:/m.test(await text(main || standard)) || /^\s*(export\s+)?COMPOSE_PROJECT_NAME\s*=/m.test(await text('.env'))) return '';
  return folder.toLowerCase().replace(/[^a-z0-9_-]/g, '').replace(/^[_-]+/, '');
}

// quotedLines are the lines of the files that a message names as FILE:LINE.
export async function quotedLines(message, files) {
  const quotes = new Map();
  for (const [, path, number] of [...message.matchAll(/([^\s:]+):(\d+)/g)].slice(0, 10)) {
    const line = (await files.find((f) => f.path === path)?.file.text())?.split(/\r?\n/)[number - 1];
    if (line?.trim()) quotes.set(`${path}:${number}`, line.slice(0, 200));
  }
  return [...quotes];
}
