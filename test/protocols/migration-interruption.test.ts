import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  ReturnPathReceiver,
  ReturnPathSendBuffer,
} from '../../src/protocols/migration/return-log.ts';
import type { VerifyMode } from '../../src/protocols/migration/types.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { fc } from '../util/fast-check.ts';
import { advanceTo } from './migration-scenes.ts';
import { MigrationWorld } from './migration-world/migration-world.ts';

/**
 * A cut in these phases aborts the migration. The early ones have no progress worth waiting for,
 * and during strict verification the guest is paused.
 */
const GIVEN_UP_IN: ReadonlySet<string> = new Set([
  'idle',
  'proposing',
  'preparing',
  'strictVerify',
]);

function worldAfter(verify: VerifyMode, count: number): MigrationWorld {
  const world = new MigrationWorld({ verify, pageCount: 20_000 });
  for (let step = 0; step < count; step += 1) world.advance(0);
  return world;
}

describe('a link failure before the source reports the VM frozen', () => {
  for (const verify of ['after', 'strict', 'off'] as const) {
    it(`does not abort the migration in any resumable phase, verify ${verify}`, () => {
      const held = new Set<string>();
      for (let count = 0; ; count += 1) {
        const world = worldAfter(verify, count);
        if (world.wasFrozenMessageSent || world.settledBy !== null) break;
        const { phase } = world.source;
        world.linkDown();
        for (let turn = 0; turn < 5; turn += 1) world.advance(0);
        world.linkUp();
        while (world.advance(0));
        const isGivenUp = GIVEN_UP_IN.has(phase);
        const story = `cut in ${phase}:\n${world.trace.join('\n')}`;
        assert.equal(world.settledBy, isGivenUp ? 'stayed' : 'moved', story);
        assert.equal(world.guest.runningCount, 1, story);
        if (!isGivenUp) assert.equal(world.source.cuts, 1);
        if (!isGivenUp) held.add(phase);
      }
      assert.deepEqual(
        [...held].sort(),
        ['awaitLoaded', 'freezing', 'opening', 'persistingFreeze', 'precopy', 'stopAndCopy'],
        'every phase was cut',
      );
    });
  }

  it('is reported with the elapsed and maximum wait, and aborts the migration after the maximum', () => {
    const world = advanceTo('precopy', worldAfter('off', 0));
    world.linkDown();
    const now = world.nowUs;
    const description = world.source.describeInterruption(now + 12_000_000);
    assert.equal(description, 'link to b is down for 12 s of 300 s');
    world.fireTimers();
    while (world.advance(0));
    assert.equal(world.settledBy, 'stayed');
    assert.equal(world.source.failure?.code, 'ERR_DWCP_PEER_UNREACHABLE');
    assert.match(world.source.failure?.message ?? '', /was down for/);
    assert.deepEqual(world.guest.copies, { source: 'running', destination: 'absent' });
  });

  it('is waited out for no longer than the downtime limit if the VM is paused', () => {
    const world = advanceTo('awaitLoaded', worldAfter('off', 0));
    world.linkDown();
    assert.equal(
      world.source.describeInterruption(world.nowUs + 100_000),
      'link to b is down for 0.1 s of 0.3 s',
    );
  });

  it('does not prevent cancelling the migration', () => {
    const world = advanceTo('precopy', worldAfter('off', 0));
    world.linkDown();
    world.inject('cancel');
    while (world.advance(0));
    assert.equal(world.settledBy, 'stayed');
    assert.equal(world.source.failure?.code, 'ERR_DWCP_CANCELLED');
    assert.deepEqual(
      world.guest.copies,
      { source: 'running', destination: 'absent' },
      'the destination hears of it by the log',
    );
  });
});

describe("QEMU's return path across a link failure", () => {
  const attestation = (text: string): Uint8Array => new TextEncoder().encode(text);

  it('delivers each byte once and in order, despite losses and retransmissions', () => {
    const log = new ReturnPathSendBuffer();
    const reader = new ReturnPathReceiver();
    const received: string[] = [];
    const take = (piece: { offset: number; data: Uint8Array }): void => {
      const data = reader.take(piece);
      assert.ok(data !== null, 'no hole');
      received.push(new TextDecoder().decode(data));
    };
    const first = log.append(attestation('one '));
    assert.ok(first !== null);
    take(first);
    log.append(attestation('two '));
    log.append(attestation('three'));
    assert.ok(log.acknowledge(reader.deliveredBytes));
    for (const piece of log.unacknowledgedPieces()) take(piece);
    for (const piece of log.unacknowledgedPieces()) take(piece);
    assert.equal(received.join(''), 'one two three');
  });

  it('rejects a gap, an acknowledgement of unsent bytes, and unbounded output', () => {
    const reader = new ReturnPathReceiver();
    assert.equal(reader.take({ offset: 1, data: attestation('x') }), null);
    const log = new ReturnPathSendBuffer();
    assert.equal(log.acknowledge(1), false);
    const piece = new Uint8Array(65_536);
    for (let count = 0; count < 16; count += 1) assert.ok(log.append(piece) !== null);
    assert.equal(log.append(piece), null);
  });
});

describe('a destination that aborts the migration', () => {
  it('has its error reported by the source, even after its transfers were reset', () => {
    const world = advanceTo('precopy', new MigrationWorld({ verify: 'off', pageCount: 100 }));
    const reset = new DwcpError('ERR_DWCP_PROTOCOL', 'the peer has no open transfer with this id');
    const error = new DwcpError('ERR_DWCP_GUEST_FAILED', 'the incoming QEMU is gone');
    world.stepSource({ type: 'outgoingFailed', error: reset });
    world.stepSource({ type: 'message', message: { type: 'migrationFailed', error } });
    while (world.advance(0));
    assert.equal(world.settledBy, 'stayed');
    assert.equal(world.source.failure?.message, error.message);
  });
});

describe('a link failure after the source reports the VM frozen', () => {
  it('makes the source wait at most 5 s for a memory comparison that the destination may have abandoned', () => {
    let unanswered = 0;
    const orders = fc.array(fc.nat(6), { minLength: 60, maxLength: 60 });
    const property = fc.property(fc.nat(12), orders, (cutAfter, order) => {
      const world = new MigrationWorld({ verify: 'after', pageCount: 1000 });
      while (!world.wasFrozenMessageSent) world.advance(0);
      for (let step = 0; step < cutAfter; step += 1) world.advance(order[step] ?? 0);
      world.linkDown();
      world.linkUp();
      for (let step = cutAfter; world.advance(order[step] ?? 0); step += 1);
      if (world.source.phase !== 'verifying') return;
      unanswered += 1;
      const waitsUs = (world.agenda.dueAtUs('source verify') ?? Infinity) - world.nowUs;
      assert.ok(waitsUs <= 5_000_000, world.trace.join('\n'));
    });
    fc.assert(property, { seed: 1, numRuns: 1000 });
    assert.ok(unanswered > 0, 'the destination always answered');
  });
});
