/**
 * The museum's patches still apply to the sources. `museum.long.test.ts` runs the bugs that they
 * plant.
 */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { loadScenarios } from '../../sim/campaign/registry.ts';
import { bugs } from '../../sim/museum/bugs.ts';
import { mistakes, testOnlyMistakes } from '../../sim/museum/mistakes.ts';
import { applies, patchOf } from '../../sim/museum/workshop.ts';

function patchesIn(directory: string): readonly string[] {
  const path = fileURLToPath(new URL(`../../../sim/museum/${directory}`, import.meta.url));
  return readdirSync(path)
    .map((name) => name.replace(/\.patch$/, ''))
    .sort();
}

test('every museum bug has a patch that applies, a description and a source, and every patch is listed', () => {
  assert.deepEqual(bugs.map(({ id }) => id).sort(), patchesIn('bugs'));
  for (const { id, story, source, checkers } of bugs) {
    assert.equal(applies(id), true, `${id}: the patch fits`);
    assert.match(story, /^[A-Z].*\.$/, id);
    assert.match(source, /^(https:\/\/|dwcp .*\b[0-9a-f]{8}$)/, id);
    assert.ok(checkers.length > 0, id);
  }
});

test('every planted mistake has a patch that applies and changes one line of shipped code', () => {
  assert.deepEqual(mistakes.map(({ id }) => id).sort(), patchesIn('mistakes'));
  for (const { id } of mistakes) {
    assert.ok(!bugs.some((bug) => bug.id === id), `${id} names an exhibit too`);
    assert.equal(applies(id), true, `${id}: the patch fits`);
    const patch = readFileSync(patchOf(id), 'utf8');
    assert.match(patch, /^--- a\/src\//m, id);
    assert.equal(patch.match(/^- /gm)?.length, 1, id);
    assert.ok((patch.match(/^\+ /gm)?.length ?? 0) <= 1, id);
  }
});

test('each planted bug that simulation is not expected to find names the test that finds it', () => {
  for (const id of testOnlyMistakes) assert.match(readFileSync(patchOf(id), 'utf8'), /^test: /, id);
});

test('every scenario declares how much of dwcp it simulates, such as protocol cores or whole agents', async () => {
  const scenarios = await loadScenarios();
  assert.ok(scenarios.length >= 4);
  for (const { name, depth } of scenarios) assert.match(depth ?? '', /^[a-z]/, name);
});
