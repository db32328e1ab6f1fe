/** A destination that takes pages while its process starts, and says `started` later. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type DestinationInput,
  DestinationStateMachine,
} from '../../src/protocols/migration/destination.ts';
import { parkedError } from '../../src/protocols/vms/parking.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { assertMigrated, settle } from './migration-scenes.ts';
import { REFERENCE } from './migration-world/migration-script.ts';
import { MigrationWorld } from './migration-world/migration-world.ts';

const STARTED = { type: 'incomingStarted', reference: REFERENCE } as const;

function waiting(): MigrationWorld {
  const options = { verify: 'after', pageCount: 64, guestKind: 'qemu', isStarting: true } as const;
  const world = settle(new MigrationWorld(options));
  assert.deepEqual([world.source.phase, world.source.round], ['precopy', 1]);
  assert.equal(world.guest.copies.source, 'running');
  return world;
}

test('the source sends one round while the destination QEMU starts, and pauses the VM only once it has started', () => {
  const world = waiting();
  world.stepDestination(STARTED);
  assertMigrated(settle(world));
});

test("a link failure that loses the destination's start notification only delays the migration", () => {
  const world = waiting();
  world.linkDown();
  world.stepDestination(STARTED);
  settle(world).linkUp();
  assertMigrated(settle(world));
});

test('a destination that refuses after the first round fails the migration with its error, and the VM keeps running', () => {
  const world = waiting();
  const error = new DwcpError('ERR_DWCP_INCOMPATIBLE', 'a device differs');
  world.stepDestination({ type: 'incomingFailed', error });
  assert.equal(settle(world).source.failure?.code, error.code);
  assert.deepEqual(world.guest.copies, { source: 'running', destination: 'absent' });
  assert.ok(world.isSettled);
});

test("a cancelled migration's error says that the VM keeps running, unless it has exited", () => {
  const reason = new DwcpError('ERR_DWCP_GUEST_FAILED', 'a process failed');
  const world = waiting();
  world.stepSource({ type: 'cancel', reason });
  assert.match(world.source.failure?.hint ?? '', /keeps running at the source/);
  world.stepSource({ type: 'cancel', reason, hasVmExited: true });
  assert.equal(world.source.failure, reason);
});

test('the error of a migration whose VM was parked does not say that the VM keeps running', () => {
  const world = waiting();
  world.stepSource({ type: 'cancel', reason: parkedError('vm', 'migrate') });
  assert.match(world.source.failure?.hint ?? '', /stays at the source\. It is paused meanwhile/);
});

test('the migration is aborted if the destination QEMU never starts', () => {
  const world = waiting();
  world.fireTimers();
  assert.equal(settle(world).settledBy, 'stayed');
  assert.deepEqual(world.guest.copies, { source: 'running', destination: 'absent' });
});

test('a slow destination start is abandoned only once its migration is aborted', () => {
  const { parameters } = waiting();
  const begin = { type: 'asked', parameters } as const;
  const machine = new DestinationStateMachine({
    migrationId: 'm1',
    self: 'b',
    from: 'a',
    startCause: begin,
  });
  const step = (input: DestinationInput) => machine.step({ ...input, nowUs: 0 });
  const progress = { type: 'incomingProgress', slowProcess: { pid: 7 } } as const;
  step({ type: 'start' });
  assert.deepEqual(step(progress), [{ type: 'send', after: null, message: { type: 'starting' } }]);
  step({ type: 'cancel' });
  assert.deepEqual(step(progress), [{ type: 'abandonStart', slowProcess: { pid: 7 } }]);
});

test("a destination's reports of progress restart the source's timeout for an hour at most", () => {
  const { source } = waiting();
  const restarts = (minutes: number): boolean =>
    source
      .step({ type: 'message', message: { type: 'starting' }, nowUs: minutes * 60e6 })
      .some(({ type }) => type === 'setTimer');
  assert.deepEqual([1, 60, 62].map(restarts), [true, true, false]);
});

test('pages that the destination read from storage are excluded from the link rate used to predict downtime', () => {
  const MIB = 2 ** 20;
  /** The first round takes a second for 100 MiB. The second is too short to measure, and leaves 10. */
  const predictionWith = (referencedBytes: number): string => {
    const world: MigrationWorld = new MigrationWorld({
      verify: 'after',
      pageCount: 64,
      guestKind: 'qemu',
      isStarting: true,
      roundReport: (round) => ({
        sentPages: round === 1 ? 25_600 : 1,
        remainingBytes: round <= 2 ? 10 * MIB : 0,
        elapsedUs: round === 1 ? 1e6 : 1e5,
        stopped: false,
      }),
      tamperInput: (input) =>
        input.type === 'roundDone' && world.source.round === 0
          ? { ...input, referencedBytes }
          : input,
    });
    settle(world);
    world.stepDestination(STARTED);
    while (world.source.round < 2 && world.advance(0));
    return world.source.reason;
  };
  assert.match(predictionWith(0), /^100 ms of downtime/);
  assert.match(predictionWith(90 * MIB), /1000 ms of downtime/);
});
