/**
 * Disks that migrate with their guest are verified too, after its memory and once the guest is
 * running.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { VerifyMode } from '../../src/protocols/migration/types.ts';
import { fc } from '../util/fast-check.ts';
import { assertMigrated, settle } from './migration-scenes.ts';
import { MigrationWorld } from './migration-world/migration-world.ts';

const MEMORY_PAGES = 1000;
/**
 * The first disk's size is not a multiple of a page. The second needs more than one block of
 * digests.
 */
const disks = [
  { name: 'vda', format: 'raw', sizeBytes: 4096 * 99 + 512, usedBytes: 4096 },
  { name: 'vdb', format: 'raw', sizeBytes: 4096 * 9000, usedBytes: 4096 },
];
const ALL_PAGES = MEMORY_PAGES + 100 + 9000;
const orders = fc.array(fc.nat(6), { minLength: 100, maxLength: 100 });

function runMigration(
  verify: VerifyMode,
  order: readonly number[],
  damagedPage?: number,
): MigrationWorld {
  const damage = damagedPage === undefined ? {} : { damagedPage };
  const options = { verify, pageCount: MEMORY_PAGES, guestKind: 'qemu', disks, ...damage } as const;
  const world = new MigrationWorld(options);
  for (let step = 0; world.advance(order[step] ?? 0); step += 1) {
    const isFrozen = world.log.settled?.owner === 'a' && world.wasFrozenMessageSent;
    if (verify !== 'strict' || !isFrozen) continue;
    assert.equal(world.source.comparedPages, MEMORY_PAGES, 'a stopped guest waits for no disk');
  }
  assertMigrated(world);
  return world;
}

describe('disks that are copied with a migration', () => {
  for (const verify of ['after', 'strict'] as const) {
    it(`are verified once the VM runs at the destination (${verify})`, () => {
      fc.assert(
        fc.property(orders, (order) => {
          assert.deepEqual(runMigration(verify, order).verification, {
            comparedPages: ALL_PAGES,
            differentPages: 0,
            earlyEndReason: null,
            complete: true,
            disks: [
              { name: 'vda', isEqual: true },
              { name: 'vdb', isEqual: true },
            ],
          });
        }),
        { numRuns: 30 },
      );
    });
  }

  it('are not verified when verification is off', () => {
    assert.equal(runMigration('off', []).verification, null);
  });

  it('are reported as different when one block differs', () => {
    const last = runMigration('strict', [], MEMORY_PAGES + 99).verification;
    const isEqual = (name: string) => last?.disks.find((disk) => disk.name === name)?.isEqual;
    assert.deepEqual([last?.differentPages, isEqual('vda'), isEqual('vdb')], [1, false, true]);
    const other = runMigration('after', [], ALL_PAGES - 1).verification;
    assert.deepEqual(other?.disks, [
      { name: 'vda', isEqual: true },
      { name: 'vdb', isEqual: false },
    ]);
  });
});

describe("a stopped VM's files", () => {
  const options = { verify: 'strict', pageCount: 1, guestKind: 'stopped', disks } as const;

  it('are all compared before the commit, and kept until the log shows them in place', () => {
    const world = new MigrationWorld(options);
    while (!world.wasFrozenMessageSent) assert.ok(world.advance(0));
    assert.equal(world.source.comparedPages, 9101);
    settle(world);
    assert.deepEqual([world.log.settled?.owner, world.source.phase], ['b', 'committed']);
  });

  it('stay at the source when one block differs', () => {
    const world = settle(new MigrationWorld({ ...options, damagedPage: 9100 }));
    assert.deepEqual([world.settledBy, world.log.settled?.owner], ['stayed', 'a']);
    assert.match(
      world.source.failure?.message ?? '',
      /1 of 9101 pages differ, first in disk "vdb"/,
    );
  });
});
