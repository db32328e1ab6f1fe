import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { decodeDigests, encodeDigests } from '../../src/actors/migration/digest-wire.ts';
import { encodeMessage } from '../../src/actors/migration/wire.ts';
import { decodeMessage } from '../../src/actors/migration/wire-decode.ts';
import { type Digests, PAGE_DIGEST_BYTES } from '../../src/ports/memory.ts';
import { perPageDigestRun, totalPageCount } from '../../src/protocols/migration/digest-runs.ts';
import {
  DIGEST_BLOCKS_IN_FLIGHT_MAX,
  HEAD_START_US,
  type MigrationMessage,
} from '../../src/protocols/migration/types.ts';
import { succeeded } from '../../src/util/errors.ts';
import { asReceived } from '../../src/util/protobuf.ts';
import { advanceTo, assertMigrated } from './migration-scenes.ts';
import { MigrationWorld, type WorldOptions } from './migration-world/migration-world.ts';

test('the source starts hashing memory only after it has durably recorded its frozen copy as outdated', () => {
  const waiting: boolean[] = [];
  const tamper: WorldOptions['tamper'] = (effect, { records }) => {
    const freezeRecord = records.source.get('fence/m1');
    if (effect.type === 'digests')
      waiting.push(freezeRecord?.kind !== 'fence' || !freezeRecord.value.isOutdated);
    return [effect];
  };
  const world = new MigrationWorld({ verify: 'after', pageCount: 64, tamper });
  assert.ok(advanceTo('verifying', world).source.isMarkingFrozenCopyOutdated);
  while (world.advance(0));
  assertMigrated(world);
  assert.deepEqual(waiting, [false]);
});

test("the source starts hashing memory only after the resumed VM's head start", () => {
  const delaysUs: number[] = [];
  const tamper: WorldOptions['tamper'] = (effect, { nowUs }) => {
    if (effect.type !== 'setTimer' || effect.id !== 'headStart') return [effect];
    delaysUs.push(effect.atUs - nowUs);
    return [];
  };
  const world = new MigrationWorld({ verify: 'after', pageCount: 64, tamper });
  while (world.advance(0));
  assert.deepEqual(delaysUs, [HEAD_START_US.verification]);
  assert.deepEqual([world.source.phase, world.source.comparedPages], ['verifying', 0]);
  assert.ok(!world.source.isMarkingFrozenCopyOutdated, 'the record does not wait');
  world.stepSource({ type: 'timer', id: 'headStart' });
  while (world.advance(0));
  assertMigrated(world);
  assert.equal(world.verification?.comparedPages, 64);
});

test('the destination waits for no more digests once the VM has stopped', () => {
  const tamper: WorldOptions['tamper'] = (effect) =>
    effect.type === 'setTimer' && effect.id === 'headStart' ? [] : [effect];
  const world = new MigrationWorld({ verify: 'after', pageCount: 64, tamper });
  while (world.advance(0));
  const { destination } = world;
  assert.ok(destination?.isBeingVerified);
  const { owner: host, epoch } = world.log.settled ?? assert.fail('the VM has an owner');
  world.insist('destination', { type: 'unregister', vm: 'vm', host, epoch });
  while (world.advance(0));
  assert.deepEqual([destination.phase, world.source.phase], ['finished', 'finished']);
});

test('the destination gives a head start only if a comparison follows', () => {
  const headStartUs = (options: Pick<WorldOptions, 'verify'>): number | undefined => {
    const world = new MigrationWorld({ ...options, pageCount: 64 });
    while (world.destination?.phase !== 'resuming') assert.ok(world.advance(0));
    return world.destination.headStartUs;
  };
  assert.equal(headStartUs({ verify: 'after' }), HEAD_START_US.poll);
  assert.equal(headStartUs({ verify: 'strict' }), 0);
  assert.equal(headStartUs({ verify: 'off' }), 0);
});

const PAGES = 1_000_000;
const HOLE = new Uint8Array(PAGE_DIGEST_BYTES);

/** Verifies a memory whose first `dataPages` are listed, and returns the blocks that were sent. */
function verified(dataPages: number, damagedPage: number): readonly Digests[] {
  const blocks: Digests[] = [];
  const notes: string[] = [];
  let answers = 0;
  const world = new MigrationWorld({
    verify: 'after',
    pageCount: PAGES,
    damagedPage,
    tamper: (effect) => {
      if (effect.type === 'decided') notes.push(effect.reason);
      if (effect.type === 'send' && effect.message.type === 'digestBlock') {
        blocks.push(effect.message.digests);
        assert.ok(blocks.length - answers <= DIGEST_BLOCKS_IN_FLIGHT_MAX);
      }
      return [effect];
    },
    tamperInput: (input) => {
      if (input.type === 'message' && input.message.type === 'verifyResult') answers += 1;
      if (input.type !== 'digests' || !input.outcome.ok) return input;
      const all = totalPageCount(input.outcome.value);
      const data = Math.max(0, Math.min(all, dataPages - input.firstPage));
      const runs = [
        perPageDigestRun(new Uint8Array(data * PAGE_DIGEST_BYTES)),
        { pageCount: all - data, bytes: HOLE },
      ];
      return { ...input, outcome: succeeded(runs.filter(({ pageCount }) => pageCount > 0)) };
    },
  });
  while (world.advance(0));
  assertMigrated(world);
  const { comparedPages, differentPages } = world.verification ?? assert.fail();
  assert.deepEqual([comparedPages, differentPages], [PAGES, 1]);
  assert.match(notes.join('\n'), new RegExp(`first in page ${damagedPage} `));
  for (const block of blocks)
    assert.notEqual(
      typeof decodeDigests(asReceived(dwcp.DigestBlock, encodeDigests(block))),
      'string',
    );
  return blocks;
}

test('sparse memory needs few digest blocks, and a difference is found in data, next to a hole and inside one', () => {
  for (const page of [0, 99_999, 100_000, 500_000, PAGES - 1])
    assert.ok(verified(100_000, page).length <= 21);
});

test('memory that is only partly readable is not reported as verified', () => {
  const notes: string[] = [];
  const world = new MigrationWorld({
    verify: 'after',
    pageCount: 100,
    tamper: (effect) => {
      if (effect.type === 'decided') notes.push(effect.reason);
      return [effect];
    },
    tamperInput: (input) =>
      input.type === 'digests'
        ? { ...input, outcome: succeeded([{ pageCount: 99, bytes: HOLE }]) }
        : input,
  });
  while (world.advance(0));
  assert.equal(world.settledBy, 'moved');
  assert.notEqual(world.verification?.complete, true);
  assert.match(notes.join('\n'), /cannot be read for verification/);
});

/** Runs a migration whose first messages cross the wire, where `field` is lost. Returns why it ended. */
function migrateWithout(field: string): string {
  const errors: string[] = [];
  const cross = (message: MigrationMessage): MigrationMessage => {
    const envelope = encodeMessage('m1', message);
    const payload = envelope.prepareRequest ?? envelope.prepareReply;
    if (!payload) return message;
    Reflect.deleteProperty(payload, field);
    const decoded = decodeMessage('m1', asReceived(dwcp.Envelope, envelope));
    assert.ok(decoded.ok && decoded.value !== null);
    return decoded.value;
  };
  const world = new MigrationWorld({
    verify: 'after',
    pageCount: 64,
    tamper: (effect) => {
      if (effect.type === 'finished' && 'error' in effect.result)
        errors.push(effect.result.error.message);
      return [effect.type === 'send' ? { ...effect, message: cross(effect.message) } : effect];
    },
    tamperInput: (input) =>
      input.type === 'message' ? { ...input, message: cross(input.message) } : input,
  });
  while (world.advance(0));
  return `${world.settledBy}: ${errors.join()}`;
}

test('a migration without a digest key is refused, and the VM stays', () => {
  assert.equal(migrateWithout('nothing'), 'moved: ');
  assert.match(migrateWithout('digestKey'), /^stayed: .*cannot compare pages/);
});

test('a difference pauses the VM', () => {
  const world = new MigrationWorld({ verify: 'after', pageCount: 64, damagedPage: 7 });
  while (world.advance(0));
  assert.equal(world.verification?.differentPages, 1);
  assert.equal(world.guest.copies.destination, 'stopped');
});

test('a host of 0.4.0 is told all that it needs to verify a migration, and to pause for a difference', () => {
  const { prepareReply } = encodeMessage('m1', { type: 'prepareReply', outcome: succeeded({}) });
  const fields = ['usesDigestKey', 'takesDigestRuns', 'takesDiskRuns', 'readsRamBack'] as const;
  for (const field of fields) assert.equal(prepareReply?.[field], true, field);
  const block = { type: 'digestBlock', firstPage: 0, digests: [], last: true } as const;
  assert.equal(encodeMessage('m1', block).digestBlock?.keepsCopy, true);
});
