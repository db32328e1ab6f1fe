import assert from 'node:assert/strict';
import {
  chmodSync,
  cpSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import {
  forgetDirectoryOrigin,
  markDirectoryAsOriginal,
  refuseCopiedDirectory,
} from '../../src/actors/assembly/directory-origin.ts';
import { prepareRejoin } from '../../src/agent/admin/recovery.ts';
import { until } from '../util/until.ts';

async function usedDirectory(t: TestContext): Promise<string> {
  const root = mkdtempSync(join(tmpdir(), 'dwcp-'));
  t.after(() => rmSync(root, { recursive: true }));
  const directory = join(root, 'data');
  mkdirSync(directory);
  await refuseCopiedDirectory(directory);
  await markDirectoryAsOriginal(directory);
  return directory;
}

test('a data directory stays the original through a restart, a rename and a change of mode', async (t) => {
  const directory = await usedDirectory(t);
  await markDirectoryAsOriginal(directory);
  chmodSync(join(directory, 'origin'), 0o640);
  renameSync(directory, `${directory}-renamed`);
  await refuseCopiedDirectory(`${directory}-renamed`);
});

test('a directory from a file system without birth times counts as an original', async (t) => {
  const directory = await usedDirectory(t);
  writeFileSync(join(directory, 'origin'), '0');
  await refuseCopiedDirectory(directory);
});

for (const [remedy, apply] of [
  ['has been prepared to rejoin', prepareRejoin],
  ['is confirmed', forgetDirectoryOrigin],
] as const) {
  test(`a copied data directory is refused until it ${remedy}`, async (t) => {
    const directory = await usedDirectory(t);
    if (readFileSync(join(directory, 'origin'), 'utf8') === '0') return t.skip('needs birth times');
    const copy = `${directory}-copy`;
    const isRefused = (): Promise<boolean> => {
      rmSync(copy, { recursive: true, force: true });
      cpSync(directory, copy, { recursive: true, preserveTimestamps: true });
      return refuseCopiedDirectory(copy).then(
        () => false,
        () => true,
      );
    };
    // Birth times advance only with the kernel's tick.
    await until(isRefused, 'a copy is refused');
    await assert.rejects(refuseCopiedDirectory(copy), /is a copy/);
    await apply(copy);
    await refuseCopiedDirectory(copy);
  });
}
