/** Every type that a public signature names can be imported. */
import assert from 'node:assert/strict';
import { test } from 'node:test';

type Edit = (path: string, text: string) => string;

const script = new URL('../../../scripts/reference/api/surface.mjs', import.meta.url);
const { missingExports, readSurface } = (await import(script.href)) as {
  readSurface(edit?: Edit): unknown;
  missingExports(surface: unknown): readonly string[];
};

test('every type in a public signature is exported by its entry point', () => {
  assert.deepEqual(missingExports(readSurface()), []);
});

test('the export check detects a missing export of a base type, a field type, an argument type or a result type', () => {
  const removed = /\b(?:HostFigures|Interval|SpawnOptions|RaftStatus), /g;
  const missing = missingExports(readSurface((_, text) => text.replace(removed, '')));
  assert.deepEqual([...missing].sort(), [
    'dwcp does not export HostFigures, which HostReport uses',
    'dwcp does not export Interval, which LinkForecast uses',
    'dwcp/raft does not export RaftStatus, which Raft uses',
    'dwcp/sim does not export SpawnOptions, which ActorContext uses',
    'dwcp/sim does not export SpawnOptions, which SimHost uses',
  ]);
});
