/**
 * A difference found after the migration can only be reported, so the source must log its location.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MigrationWorld } from '../protocols/migration-world/migration-world.ts';

const MEMORY_PAGES = 1000;
const VDB_FIRST_PAGE = MEMORY_PAGES + 100;
/** The second disk takes more than one block of digests. */
const disks = [
  { name: 'vda', format: 'raw', sizeBytes: 4096 * 100, usedBytes: 4096 },
  { name: 'vdb', format: 'raw', sizeBytes: 4096 * 9000, usedBytes: 4096 },
];

/**
 * Returns the log lines of a migration in which these pages differ. The destination reports at most
 * `namedMax` pages.
 */
function linesOn(pages: readonly number[], namedMax = 16): readonly string[] {
  const lines: string[] = [];
  const world = new MigrationWorld({
    verify: 'after',
    guestKind: 'qemu',
    pageCount: MEMORY_PAGES,
    disks,
    tamperDestination: (effect) => {
      if (effect.type !== 'send' || effect.message.type !== 'verifyResult') return [effect];
      const { message } = effect;
      const seen = pages.filter((page) => page < message.comparedPages);
      const found = { differentPages: seen.length, firstDifferent: seen.slice(0, namedMax) };
      return [{ ...effect, message: { ...message, ...found } }];
    },
    tamper: (effect) => {
      if (effect.type === 'decided' && effect.what === 'different') lines.push(effect.reason);
      return [effect];
    },
  });
  while (world.advance(0));
  assert.equal(world.verification?.differentPages, pages.length);
  return lines.map((line) => line.replace(`"${world.parameters.guestName}"`, 'VM'));
}

test('no difference is logged if memory and disks match after a migration', () => {
  assert.deepEqual(linesOn([]), []);
});

test('one line is logged for memory and for each disk that differs, with the first differing page within it', () => {
  assert.deepEqual(linesOn([7, 999, MEMORY_PAGES, VDB_FIRST_PAGE + 2, VDB_FIRST_PAGE + 8999]), [
    'the memory of VM differs on b, first in page 7 (byte 28672)',
    'disk "vda" of VM differs on b, first in page 0 (byte 0)',
    'disk "vdb" of VM differs on b, first in page 2 (byte 8192)',
  ]);
});

test("if the destination's list of differing pages is truncated, an unlisted difference is logged as a page range", () => {
  assert.deepEqual(linesOn([7, MEMORY_PAGES + 50], 1), [
    'the memory of VM differs on b, first in page 7 (byte 28672)',
    'disk "vda" of VM differs on b, first among pages 0 to 99',
  ]);
});
