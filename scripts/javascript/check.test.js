import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';

const root = path.join(import.meta.dirname, '../..');
const web = 'node/api/console/web';

/**
 * Runs the checks in a repository that has the exempt files, the tools and some new files.
 * @param {Record<string, string>} files the content of the new files, by path
 */
function check(files) {
  using repository = fs.mkdtempDisposableSync(path.join(os.tmpdir(), 'piccolo-javascript-'));
  const exempt = fs.readFileSync(path.join(import.meta.dirname, 'exempt.txt'), 'utf8').match(/^[^#\n].*/gm) ?? [];
  const tools = ['check', 'eslint.config.js', 'exempt.txt', 'package.json', 'preact.d.ts']
    .map((name) => `scripts/javascript/${name}`);
  for (const file of [...exempt, ...tools]) {
    fs.cpSync(path.join(root, file), path.join(repository.path, file));
  }
  const modules = 'scripts/javascript/node_modules';
  fs.symlinkSync(path.join(root, modules), path.join(repository.path, modules));
  for (const [file, content] of Object.entries(files)) {
    fs.writeFileSync(path.join(repository.path, file), content);
  }
  execFileSync('git', ['init', '--quiet', repository.path]);
  const { status, stdout, stderr } = spawnSync(path.join(repository.path, tools[0]), { encoding: 'utf8' });
  return { status, output: stdout + stderr };
}

test('a new page may import exempt files, and a test needs no types', () => {
  const result = check({
    [`${web}/pages/new.js`]: `import { html } from '../ui.js';
      /** @param {{name: string}} props */
      export default ({ name }) => html\`<p>\${name} \${document.title}</p>\`;`,
    'scripts/new.test.js': 'export const double = (n) => 2 * n;',
  });
  assert.deepEqual(result, { status: 0, output: '' });
});

test('a new file or test that breaks a rule of ESLint fails', () => {
  const { status, output } = check({
    [`${web}/new.js`]: 'const unused = 1;',
    'scripts/new.test.js': 'document.close();',
  });
  assert.equal(status, 1);
  assert.match(output, /web\/new\.js\n.*no-unused-vars/);
  assert.match(output, /new\.test\.js\n.*no-undef/);
});

for (const file of [`${web}/new.js`, 'scripts/new.mjs']) {
  test(`${file} fails without types`, () => {
    const { status, output } = check({ [file]: 'export const double = (n) => 2 * n;' });
    assert.equal(status, 1);
    assert.ok(output.startsWith(`${file}(1,24): error TS7006`), output);
  });
}
