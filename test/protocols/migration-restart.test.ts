/**
 * When an agent dies during a QEMU's pre-copy rounds, the stream is lost and the same migration
 * starts a new one.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  type DestinationInput,
  DestinationStateMachine,
} from '../../src/protocols/migration/destination.ts';
import { parametersForAttempt } from '../../src/protocols/migration/page-space.ts';
import type { MigrationParameters, VerifyMode } from '../../src/protocols/migration/types.ts';
import { DwcpError, succeeded } from '../../src/util/errors.ts';
import { advanceTo, assertMigrated } from './migration-scenes.ts';
import { REFERENCE } from './migration-world/migration-script.ts';
import { MigrationWorld } from './migration-world/migration-world.ts';

const PAGES = 20_000;

function worldIn(phase: string, verify: VerifyMode = 'strict'): MigrationWorld {
  return advanceTo(phase, new MigrationWorld({ verify, pageCount: PAGES, guestKind: 'qemu' }));
}

const { parameters: PARAMETERS } = new MigrationWorld({
  verify: 'off',
  pageCount: PAGES,
  guestKind: 'qemu',
});
const LOST = new DwcpError('ERR_DWCP_GUEST_FAILED', 'the incoming QEMU is gone');
const READY = {
  type: 'prepared',
  outcome: succeeded({ endpoint: {}, reference: REFERENCE }),
} as const;

/**
 * Returns the step function of a destination that is receiving. It lists each step's effects and
 * messages.
 */
function receiving(): (input: DestinationInput) => readonly string[] {
  const begin = { type: 'asked', parameters: PARAMETERS } as const;
  const machine = new DestinationStateMachine({
    migrationId: 'm1',
    self: 'b',
    from: 'a',
    startCause: begin,
  });
  const step = (input: DestinationInput): readonly string[] =>
    machine.step({ ...input, nowUs: 0 }).map((effect) => {
      return effect.type === 'send' ? effect.message.type : effect.type;
    });
  step({ type: 'start' });
  step(READY);
  return step;
}

function assertMigratedInAttempts(attempts: number, world: MigrationWorld): void {
  const story = world.trace.join('\n');
  assertMigrated(world);
  assert.deepEqual(world.guest.violations, [], story);
  assert.deepEqual(world.attempts, { prepared: attempts, streamed: attempts }, story);
  assert.equal(world.source.comparedPages, PAGES, 'all of it is compared');
}

describe('a QEMU VM whose agent crashes during pre-copy', () => {
  it('still migrates intact if its whole stream had been sent just before the destination agent crashed', () => {
    const world = worldIn('precopy', 'off');
    // QEMU had already paused the guest by itself.
    world.stepSource({ type: 'written' });
    world.inject('crashDestination');
    world.linkUp();
    while (world.advance(0));
    assertMigrated(world);
    assert.deepEqual(world.guest.violations, [], world.trace.join('\n'));
  });

  it('is migrated by the restarted source agent, from any phase before the freeze', () => {
    for (const phase of ['precopy', 'stopAndCopy', 'awaitLoaded', 'freezing']) {
      const world = worldIn(phase);
      world.inject('crashSource');
      while (world.advance(0));
      assert.equal(world.guest.copies.source, 'running', `${phase}: it works on meanwhile`);
      world.linkUp();
      while (world.advance(0));
      assertMigratedInAttempts(2, world);
    }
  });

  it('waits at the source, and is received again by the restarted destination agent', () => {
    const world = worldIn('precopy');
    world.inject('crashDestination');
    while (world.advance(0));
    assert.equal(world.source.phase, 'precopy', 'the source waits');
    assert.equal(world.guest.copies.source, 'running');
    world.linkUp();
    while (world.advance(0));
    assertMigratedInAttempts(2, world);
    assert.equal(world.source.restarts, 1);
  });

  it('is migrated if the old stream fails only after the restarted destination has reconnected', () => {
    const world = worldIn('precopy');
    world.inject('crashDestination');
    while (world.advance(0));
    world.linkUp();
    advanceTo('reattaching', world).stepSource({ type: 'outgoingFailed', error: LOST });
    while (world.advance(0));
    assertMigratedInAttempts(2, world);
  });

  it('is migrated after both agents crash, and if the link fails while the destination prepares again', () => {
    const world = worldIn('precopy');
    world.inject('crashSource');
    world.inject('crashDestination');
    world.linkUp();
    while (world.attempts.prepared < 2) assert.ok(world.advance(0), 'room is made');
    world.linkDown();
    while (world.advance(0));
    world.linkUp();
    while (world.advance(0));
    assertMigratedInAttempts(3, world);
  });

  it('has its migration aborted if the destination QEMU dies during a link failure and the source tries to reattach', () => {
    const step = receiving();
    step({ type: 'linkDown', error: LOST });
    assert.deepEqual(step({ type: 'incomingFailed', error: LOST }), ['discard']);
    step({ type: 'discarded', outcome: succeeded(undefined) });
    step({ type: 'linkUp', peerRestarted: false });
    const sent = step({ type: 'message', message: { type: 'reattach' } });
    assert.ok(sent.includes('migrationFailed'), `${sent}`);
  });

  it('gets one reply per prepare request, so no stream goes to a destination QEMU that is being discarded', () => {
    const step = receiving();
    const asks = {
      type: 'message',
      message: { type: 'prepareRequest', parameters: PARAMETERS },
    } as const;
    step({ type: 'linkDown', error: LOST });
    assert.ok(step({ type: 'linkUp', peerRestarted: true }).includes('discard'));
    step(asks);
    assert.deepEqual(step({ type: 'discarded', outcome: succeeded(undefined) }), [
      'prepareIncoming',
    ]);
    step({ type: 'linkDown', error: LOST });
    step({ type: 'linkUp', peerRestarted: false });
    assert.deepEqual(step(READY), ['prewrite'], 'the source did not ask again yet');
    assert.ok(step(asks).includes('discard'));
    step({ type: 'discarded', outcome: succeeded(undefined) });
    assert.deepEqual(step(READY), ['prewrite', 'prepareReply']);
  });

  it('stays on the source if it was already paused, or if the destination agent does not return in time', () => {
    const pausedWorld = worldIn('awaitLoaded');
    pausedWorld.inject('crashDestination');
    pausedWorld.linkUp();
    const silent = worldIn('precopy');
    silent.inject('crashDestination');
    for (const world of [pausedWorld, silent]) {
      for (let turn = 0; turn < 3; turn += 1) {
        while (world.advance(0));
        world.fireTimers();
      }
      while (world.advance(0));
      assert.equal(world.settledBy, 'stayed');
      assert.deepEqual(world.guest.copies, { source: 'running', destination: 'absent' });
    }
  });
});

describe('a destination whose VM fails to resume', () => {
  const OK = succeeded(undefined);
  const by = { type: 'migrated', migrationId: 'm1', from: 'a' } as const;
  const vm = { vm: PARAMETERS.guestName, owner: 'b', epoch: PARAMETERS.epoch, by, migration: null };

  it('destroys its copy before it tells the source, which may then resume its own', () => {
    const step = receiving();
    step({ type: 'message', message: { type: 'copied' } });
    step({ type: 'loaded', outcome: OK });
    step({
      type: 'message',
      message: { type: 'fenced', epoch: PARAMETERS.epoch, postcopy: false },
    });
    step({ type: 'stored', token: 'arrival', outcome: OK });
    const committed = succeeded({ ok: true, vm } as const);
    assert.ok(step({ type: 'proposed', token: 'commit', outcome: committed }).includes('resume'));
    const full = new DwcpError('ERR_DWCP_STORAGE', 'ENOSPC');
    const effects = step({ type: 'resumed', outcome: { ok: false, error: full } });
    assert.ok(effects.includes('discard') && !effects.includes('migrationFailed'));
    assert.deepEqual(step({ type: 'discarded', outcome: OK }), ['migrationFailed', 'forget']);
  });
});

describe('a memory copy that restarts from the beginning', () => {
  /** The transfer ids at which the destination listens, and to which its reply sends the source. */
  function secondAttempt(parameters: MigrationParameters) {
    const begin = { type: 'asked', parameters } as const;
    const machine = new DestinationStateMachine({
      migrationId: 'm1',
      self: 'b',
      from: 'a',
      startCause: begin,
    });
    const step = (input: DestinationInput) => machine.step({ ...input, nowUs: 0 });
    step({ type: 'start' });
    step(READY);
    step({ type: 'message', message: { type: 'prepareRequest', parameters } });
    const prepare = step({ type: 'discarded', outcome: succeeded(undefined) }).at(-1);
    const [reply] = step(READY).flatMap((each) => (each.type === 'send' ? [each.message] : []));
    assert.ok(prepare?.type === 'prepareIncoming');
    assert.ok(reply?.type === 'prepareReply' && reply.outcome.ok);
    const sendsTo = parametersForAttempt(parameters, reply.outcome.value.attempt ?? 0).transferId;
    return { listensAt: prepare.parameters.transferId, sendsTo };
  }

  it('gets a transfer id that no chunk of the abandoned copy has', () => {
    const { listensAt, sendsTo } = secondAttempt(PARAMETERS);
    assert.equal(sendsTo, listensAt);
    assert.notEqual(listensAt, PARAMETERS.transferId);
  });
});
