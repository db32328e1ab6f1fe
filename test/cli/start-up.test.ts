import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

test('declaring the commands does not load zod, so that dwcp --help stays fast', () => {
  const main = new URL('../../src/cli/main.js', import.meta.url).href;
  // Loading zod defines this global.
  const code = `import(process.argv[1]).then(() => console.log('__zod_globalConfig' in globalThis))`;
  const isLoaded = (module: string): string =>
    execFileSync(process.execPath, ['--eval', code, module], { encoding: 'utf8' }).trim();
  assert.deepEqual([isLoaded(main), isLoaded('zod')], ['false', 'true']);
});
