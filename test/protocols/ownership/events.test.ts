import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EventNotes } from '../../../src/actors/events/notes.ts';
import { Causes } from '../../../src/actors/view/causes.ts';
import type { EventNote } from '../../../src/ports/events.ts';
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import type { RunEnding } from '../../../src/ports/ownership/wanted.ts';
import { clusterMoves } from '../../../src/protocols/events/moves.ts';
import { eventColumns } from '../../../src/protocols/events/wording.ts';
import { AuthorCheckingApplication } from '../../../src/protocols/ownership/author-check.ts';
import { encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import {
  EVENTS_MAX,
  EVENTS_PER_SUBJECT_MAX,
  EventTable,
} from '../../../src/protocols/ownership/event-table.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { LoggedVm, VM } from './logged-vm.ts';

const ADA = { via: 'command', by: 'ada', atMs: 1000 } as const;

/** Applies each command twice, as a retry does, and carries the state through a snapshot after it. */
class RetriedLog extends LoggedVm {
  override apply(command: OwnershipCommand): string {
    const answer = super.apply(command);
    super.apply(command);
    const events = this.machine.events.list();
    this.machine.restore(this.machine.encode());
    assert.deepEqual(this.machine.events.list(), events);
    return answer;
  }

  get lines(): readonly string[] {
    return this.machine.events.list().map((event) => {
      const { what, by, why } = eventColumns(event);
      return [what, by, why].filter(Boolean).join(' | ');
    });
  }

  register(): this {
    this.must({ type: 'register', vm: VM, host: 'a', event: { kind: 'start', ...ADA } });
    return this;
  }

  prepare(migrationId: string) {
    const { vm, epoch, host: from } = this.run;
    const event = { ...ADA, memoryBytes: 4096 };
    this.must({ type: 'prepare', vm, epoch, migrationId, from, to: 'b', event });
    return { vm, epoch, migrationId, host: 'b' };
  }

  end(ending: RunEnding, event: EventNote, run = this.run, hadProcess = true): this {
    const bootId = hadProcess && ending !== 'hostDown' ? 'now' : null;
    this.apply({ type: 'ended', ...run, ending, bootId, event });
    return this;
  }
}

test('a start is recorded once the VM is known to run, or as failed', () => {
  const log = new RetriedLog().register();
  assert.deepEqual(log.lines, []);
  log.must({ type: 'unregister', ...log.run, event: { detail: 'no such disk' } });
  log.register().report();
  assert.deepEqual(log.lines, ['start on a failed | ada | no such disk', 'started on a | ada']);
});

test('a stop proves that a start succeeded only if it found a process', () => {
  const linesAfterStop = (hadProcess: boolean) => {
    const log = new RetriedLog().register();
    return log.end('stopped', ADA, log.run, hadProcess).stop().lines;
  };
  assert.deepEqual(linesAfterStop(true), ['started on a | ada', 'stopped on a | ada']);
  assert.deepEqual(linesAfterStop(false), [
    'start on a failed | ada | it ended before it was seen running',
    'stopped on a | ada',
  ]);
});

test('a stop is recorded when the VM has ended, not when its power button is pressed', () => {
  const log = new RetriedLog().register().report().end('stopped', ADA);
  log.end('stopped', { via: 'agent' });
  assert.equal(log.lines.length, 1);
  const { run } = log;
  log.must({ type: 'unregister', ...run, event: { atMs: 5000 } });
  log.end('stopped', { via: 'agent' }, run);
  assert.deepEqual(log.lines, ['started on a | ada', 'stopped on a | ada']);
  assert.equal(log.machine.events.list().at(-1)?.atMs, 5000);
});

test('a crash is recorded whether its report comes before or after the end of the ownership', () => {
  const crash = { via: 'guest', reason: 'it crashed' } as const;
  const late = new RetriedLog().register().report();
  const { run } = late;
  late.stop().end('crashed', crash, run);
  for (const log of [late, new RetriedLog().register().end('crashed', crash).stop()])
    assert.deepEqual(log.lines, ['started on a | ada', 'stopped on a | guest | it crashed']);
});

test('a migration has one event, with its result, and dwcp moves lists it', () => {
  const log = new RetriedLog().start('a');
  const abort = { type: 'abort', reason: 'why' } as const;
  log.must({ ...abort, ...log.prepare('busy'), event: { isSilent: true } });
  log.must({ ...abort, ...log.prepare('m1') });
  log.must({ ...abort, ...log.prepare('m2'), event: { result: 'cancelled' } });
  const committed = log.prepare('m3');
  log.must({ type: 'commit', ...committed, event: { atMs: 3000 } });
  assert.equal(log.apply({ ...abort, ...committed }), 'migrationDecided');
  const event = { kind: 'migration', result: 'failed', vm: VM, migrationId: 'm1' } as const;
  log.must({ type: 'report', host: 'a', event });
  assert.deepEqual(log.lines, [
    'migration a -> b failed | ada | why',
    'migration a -> b cancelled | ada | why',
    'migrated a -> b | ada',
  ]);
  const moves = clusterMoves(log.machine.events.list(), [], 4000);
  assert.deepEqual(
    moves.map(({ state }) => state),
    ['failed', 'stopped', 'moved'],
  );
  assert.deepEqual(moves.at(-1), {
    migrationId: 'm3',
    vm: VM,
    from: 'a',
    to: 'b',
    memoryBytes: 4096,
    state: 'moved',
    ageMs: 3000,
    operator: 'ada',
    planId: null,
  });
});

test('a migration that its source finds different after the commit counts as failed', () => {
  const log = new RetriedLog().start('a');
  log.must({ type: 'commit', ...log.prepare('m1') });
  for (const host of ['c', 'a']) {
    const failure = { kind: 'migration', result: 'failed', detail: `${host} says so` } as const;
    log.must({ type: 'report', host, event: { ...failure, vm: VM, migrationId: 'm1' } });
  }
  assert.deepEqual(log.lines, [
    'migrated a -> b | ada',
    'migration a -> b failed | ada | a says so',
  ]);
  const moves = clusterMoves(log.machine.events.list(), [], 4000);
  assert.deepEqual(
    moves.map(({ state, ageMs }) => [state, ageMs]),
    [['failed', 3000]],
  );
});

test("an abort's event names who cancelled, and quotes no password", () => {
  const log = new RetriedLog().start('a');
  const causes = new Causes();
  const notes = new EventNotes(causes, () => 2000);
  const abort = { type: 'abort', reason: 'cannot open https://ada:S3CRET@server/disk' } as const;
  causes.attributeCancel('m1', 'too late');
  log.must(notes.addTo({ ...abort, ...log.prepare('m1') }));
  causes.attributeCancel('m2', 'bob');
  log.must(notes.addTo({ ...abort, ...log.prepare('m2'), event: { result: 'cancelled' } }));
  assert.deepEqual(log.lines, [
    'migration a -> b failed | ada | cannot open https://(hidden)@server/disk',
    'migration a -> b cancelled | ada | cancelled by bob',
  ]);
});

test("a failover ends the dead host's migration, and that host's late report adds nothing", () => {
  const log = new RetriedLog().start('a');
  const { run } = log;
  log.prepare('m1');
  log.must({ type: 'claim', ...run, host: 'c', operator: 'fencing', event: { via: 'failover' } });
  log.end('hostDown', { via: 'agent' }, run);
  assert.deepEqual(log.lines, [
    'migration a -> b failed | ada | another host took the VM over',
    'failed over a -> c | failover',
  ]);
});

test('a document makes an event only if it changes, and a repeated failure is recorded once', () => {
  const log = new RetriedLog();
  const event = { kind: 'setting', detail: 'x: default -> 1', ...ADA } as const;
  const put = { type: 'put', host: 'a', key: 'setting/x', revision: 0, event } as const;
  log.must({ ...put, text: '1' });
  assert.equal(log.apply({ ...put, text: '2' }), 'otherRevision');
  for (const atMs of [1, 2]) {
    const failure = { kind: 'fencing', result: 'failed', host: 'b', atMs } as const;
    log.must({ type: 'report', host: 'a', event: { ...failure, detail: 'é'.repeat(200) } });
  }
  assert.deepEqual(log.lines, [
    'setting changed | ada | x: default -> 1',
    `fencing failed | ${'é'.repeat(127)}`,
  ]);
});

test('under PBFT one host cannot record that a VM of another host has moved or stopped', () => {
  const log = new RetriedLog('pbft').start('a');
  const application = new AuthorCheckingApplication(log.machine);
  const lies: OwnershipCommand[] = [
    { type: 'report', host: 'b', event: { kind: 'migration', vm: VM, host: 'b' } },
    { type: 'ended', ...log.run, host: 'b', ending: 'crashed', bootId: null, event: ADA },
    { type: 'ended', ...log.run, ending: 'crashed', bootId: null, event: ADA },
  ];
  for (const lie of lies) application.execute(encodeCommand(lie), 'b');
  assert.deepEqual(log.lines, []);
});

test('before data format 6 a note is refused like bytes that do not decode', () => {
  const machine = new OwnershipMachine();
  const before = machine.encode();
  const answer = machine.execute(
    encodeCommand({ type: 'register', vm: VM, host: 'a', event: ADA }),
  );
  assert.deepEqual(answer, machine.execute(Uint8Array.of(253)));
  assert.deepEqual(machine.encode(), before);
});

test('the history is bounded, and a flapping VM pushes out only its own events', () => {
  const table = new EventTable();
  table.add({ vm: 'quiet' });
  for (let count = 0; count < EVENTS_MAX; count += 1) table.add({ vm: 'flapping' });
  assert.equal(table.list({ vm: 'quiet' }).length, 1);
  assert.equal(table.list().length, EVENTS_PER_SUBJECT_MAX + 1);
  for (let count = 0; count < EVENTS_MAX; count += 1) table.add({ vm: `vm${count}` });
  assert.equal(table.list().length, EVENTS_MAX);
  assert.deepEqual(table.list({ vm: 'flapping' }), []);
  const ids = (query: object) => table.list(query).map(({ id }) => table.lastId - id);
  assert.deepEqual([ids({ limit: 2 }), ids({ after: table.lastId - 1 })], [[1, 0], [0]]);
});
