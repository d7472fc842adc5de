// Collects the chosen or dropped files for upload, as {path, file}.
import { now } from '../state.js';
import { size } from '../ui.js';

const SKIPPED = new Set(['.git', '.hg', '.svn', '.idea', '.vscode', '.venv', 'node_modules', '__pycache__', '.DS_Store', 'Thumbs.db']);
const STANDARD_NAMES = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml'];
const MAX_FILES = 500;
const SMALLER = 'Choose a folder with only the Compose file and the files it references, or use `piccolo deploy`.';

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

// dropped lists the files of a drop event. Call it during the event: the browser clears the items afterward.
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

// checkSize returns the total size of files without reading them, and throws if it exceeds the limit.
export function checkSize(files, limit) {
  if (files.length > MAX_FILES) throw tooMany();
  const total = files.reduce((sum, f) => sum + f.file.size, 0);
  if (total <= limit) return total;
  const largest = files.reduce((a, b) => (b.file.size > a.file.size ? b : a));
  throw {
    kind: 'too-large', hint: SMALLER,
    detail: `The upload is ${size(total)}, but the limit is ${size(limit)}. The largest file is ${largest.path} (${size(largest.file.size)}).`,
  };
}

// readProject validates the files and copies them into memory, so that the deployed files match the plan.
// The result's `main` is empty for a standard file name, which makes the master merge the override file too.
export async function readProject({ files, skipped }, limit) {
  if (!files.length) throw invalid('No files found.', 'Choose a Compose file, or the folder that contains it.');
  const top = files[0].path.split('/')[0];
  const folder = files.every((f) => f.path.startsWith(top + '/')) ? top : '';
  if (folder) files = files.map((f) => ({ ...f, path: f.path.slice(folder.length + 1) }));
  const bytes = checkSize(files, limit);
  const paths = files.map((f) => f.path).sort();
  const candidates = paths.length === 1 ? paths : paths.filter((path) => /\.ya?ml$/i.test(path));
  if (!candidates.length) {
    throw invalid(`No Compose file found among these ${paths.length} files.`, 'The file name must end in .yaml or .yml, such as compose.yaml.');
  }
  const standard = STANDARD_NAMES.find((name) => paths.includes(name));
  const copies = await Promise.all(files.map(async (f) => ({ path: f.path, file: new Blob([await f.file.arrayBuffer()]) })));
  const main = standard ? '' : candidates.find((path) => !path.includes('/')) ?? candidates[0];
  return { folder, files: copies, bytes, skipped: [...skipped].sort(), candidates, standard, main, readAt: now() };
}

// defaultName derives the app name from the folder name, as Compose does. It returns '' if the files set a name.
export async function defaultName({ folder, files, main, standard }) {
  const text = (path) => files.find((f) => f.path === path)?.file.text() ?? '';
  if (/^["']?name["']?\s*:/m.test(await text(main || standard)) || /^\s*(export\s+)?COMPOSE_PROJECT_NAME\s*=/m.test(await text('.env'))) return '';
  return folder.toLowerCase().replace(/[^a-z0-9_-]/g, '').replace(/^[_-]+/, '');
}

// quotedLines returns the source lines of the findings, by FILE:LINE.
export async function quotedLines(findings, files) {
  const quotes = new Map();
  for (const { file: path, line: number } of findings) {
    const line = (await files.find((f) => f.path === path)?.file.text())?.split(/\r?\n/)[number - 1];
    if (line?.trim()) quotes.set(`${path}:${number}`, line.slice(0, 200));
  }
  return [...quotes];
}
