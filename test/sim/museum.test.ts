/**
 * The museum's patches still apply to the sources. `museum.long.test.ts` runs the bugs that they
 * plant.
 */
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { loadScenarios } from '../../sim/campaign/registry.ts';
import { MISTAKE, patchOf, readBugs } from '../../sim/museum/bug.ts';
import { applies } from '../../sim/museum/workshop.ts';
import { checkout } from '../../src/util/checkout.ts';

const bugs = readBugs();

test('every patch applies, changes only shipped code, and has a story', () => {
  assert.deepEqual(
    bugs.map(({ id }) => id).filter((id) => !applies(id)),
    [],
  );
  for (const { id, story, files } of bugs) {
    assert.match(story, /^[A-Z].*\.$/, id);
    assert.ok(files.length > 0 && !files.some((file) => file.startsWith('test/')), id);
  }
});

test('every historical bug has a source, and the checkers that should catch it', () => {
  for (const { id, source, checkers } of bugs.filter((bug) => bug.source !== MISTAKE)) {
    assert.match(source, /^(https:\/\/|dwcp .*\b[0-9a-f]{8}$)/, id);
    assert.ok(checkers.length > 0, id);
  }
});

test('seeds must find 25 mistakes of one line', () => {
  const searched = bugs.filter(({ source, scenario }) => source === MISTAKE && scenario !== null);
  assert.ok(searched.length >= 25);
  for (const { id } of searched) {
    const patch = readFileSync(patchOf(id), 'utf8');
    assert.equal(patch.match(/^- /gm)?.length, 1, id);
    assert.ok((patch.match(/^\+ /gm)?.length ?? 0) <= 1, id);
  }
});

test('the test that a patch names exists', () => {
  for (const { id, test: named } of bugs) {
    assert.ok(named === null || existsSync(join(checkout, named.file)), id);
  }
});

test('every scenario declares how much of dwcp it simulates, such as protocol cores or whole agents', async () => {
  const scenarios = await loadScenarios();
  assert.ok(scenarios.length >= 4);
  for (const { name, depth } of scenarios) assert.match(depth ?? '', /^[a-z]/, name);
});
