/** The museum's patches fit the sources as they are; `museum.long.test.ts` runs what they plant. */
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { loadScenarios } from '../../sim/campaign/registry.ts';
import { bugs } from '../../sim/museum/bugs.ts';
import { applies } from '../../sim/museum/workshop.ts';

const patches = fileURLToPath(new URL('../../../sim/museum/bugs', import.meta.url));

test('every exhibit has a patch that fits, a story and a source, and every patch is exhibited', () => {
  const ids = bugs.map(({ id }) => id);
  assert.equal(new Set(ids).size, ids.length);
  const files = readdirSync(patches).map((name) => name.replace(/\.patch$/, ''));
  assert.deepEqual([...ids].sort(), files.sort());
  for (const { id, story, source, checkers } of bugs) {
    assert.equal(applies(id), true, `${id}: the patch fits`);
    assert.match(story, /^[A-Z].*\.$/, id);
    assert.match(source, /^https:\/\//, id);
    assert.ok(checkers.length > 0, id);
  }
});

test('every scenario says how deep it goes', async () => {
  const scenarios = await loadScenarios();
  assert.ok(scenarios.length >= 4);
  for (const { name, depth } of scenarios) assert.match(depth ?? '', /^[a-z]/, name);
});
