/** A backup file with documents is accepted only if a cluster could have written it. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { BackupContent } from '../../src/actors/recovery/backup-file.ts';
import { outcomeOf } from '../../src/util/errors.ts';
import { fc } from '../util/fast-check.ts';
import { decodeBackup, encodeBackup } from './backup-text.ts';

const EMPTY = { cluster: 'c', takenAtMs: 1, vms: [] };
const ONE = { collection: 'notes', name: 'a/b', json: '{"__proto__":[null]}' };
const CORRUPT = { code: 'ERR_DWCP_CORRUPT' };

/** The checksum is right, as anybody can compute it. */
function fileOf(documents: unknown): string {
  return encodeBackup({ ...EMPTY, documents } as BackupContent);
}

function many(length: number, json: string): unknown[] {
  return Array.from({ length }, (_, at) => ({ ...ONE, name: `${at}`, json }));
}

it('documents are read from a backup of this release and of 0.3.0', () => {
  for (const text of [fileOf([ONE]), fileOf([ONE]).replace('dwcp backup 3', 'dwcp backup 2')])
    assert.deepEqual(decodeBackup(text), { ...EMPTY, documents: [ONE] });
});

it('a backup with documents that no cluster could store is rejected', () => {
  const changes = [
    ...['', 'a/b', 'x'.repeat(64), 7].map((collection) => ({ collection })),
    ...['', '\ud800', 'é'.repeat(128), null].map((name) => ({ name })),
    ...['', '{', '1e999', `"${'x'.repeat(65_535)}"`, 7].map((json) => ({ json })),
    { json: '['.repeat(30_000) + ']'.repeat(30_000) },
  ];
  const lists = [null, [null], [ONE, ONE], many(8193, '0'), many(65, `"${'x'.repeat(65_000)}"`)];
  for (const documents of [...changes.map((change) => [{ ...ONE, ...change }]), ...lists]) {
    assert.throws(() => decodeBackup(fileOf(documents)), CORRUPT);
  }
});

it('a backup that is nested too deeply to compute its checksum is rejected', () => {
  const content = '['.repeat(100_000) + ']'.repeat(100_000);
  const text = `{"format":"dwcp backup 2","sha256":"","content":${content}}`;
  assert.throws(() => decodeBackup(text), CORRUPT);
});

it('any list of documents in a backup is read unchanged or rejected with an error code', () => {
  const field = (usual: fc.Arbitrary<string>) =>
    fc.oneof({ arbitrary: usual, weight: 8 }, { arbitrary: fc.jsonValue(), weight: 1 });
  const document = fc.record(
    { collection: field(fc.constant('notes')), name: field(fc.string()), json: field(fc.json()) },
    { noNullPrototype: true },
  );
  const check = (documents: unknown): void => {
    const read = outcomeOf(() => decodeBackup(fileOf(documents)));
    if (read.ok) assert.deepEqual(read.value.documents, documents);
    else assert.equal(read.error.code, CORRUPT.code);
  };
  fc.assert(fc.property(fc.array(document, { maxLength: 3 }), check));
});
