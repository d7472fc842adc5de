import js from '@eslint/js';
import { defineConfig } from 'eslint/config';
import globals from 'globals';

// Paths are relative to the root of the repository, where scripts/javascript/check runs ESLint.
const consoleFiles = 'node/api/console/web/**';

export default defineConfig([
  js.configs.recommended,
  { files: [consoleFiles], languageOptions: { globals: globals.browser } },
  { ignores: [consoleFiles], languageOptions: { globals: globals.nodeBuiltin } },
]);
