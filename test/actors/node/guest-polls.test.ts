import assert from 'node:assert/strict';
import { test } from 'node:test';
import { GuestTable } from '../../../src/actors/node/guests.ts';
import type { GuestMessage, NodeContext } from '../../../src/actors/node/messages.ts';
import type { NodeActorOptions } from '../../../src/actors/node/options.ts';
import { NodeView } from '../../../src/actors/view/view.ts';
import type { Guest, VmmGuest } from '../../../src/ports/hypervisor.ts';
import { type Completion, succeeded } from '../../../src/util/errors.ts';
import { SimulatedHypervisor } from './simulated-hypervisor.ts';

type Question = 'state' | 'images';

type TakeOver = (table: GuestTable, guest: Guest, context: NodeContext) => void;

/** Runs a table of idle VMs for ten seconds. Returns when each VM was asked what, in ms. */
function questionsTo(count: number, takeOver: TakeOver): readonly Record<Question, number[]>[] {
  const later: (() => void)[] = [];
  const defer = (run: () => void): void => void later.push(run);
  const table = new GuestTable(
    {
      view: new NodeView(),
      hypervisors: new Map(),
      offRecords: { drop: () => {} },
      // A stalled disk.
      storage: { put: () => {} },
      ownership: {
        history: () => ({}),
        propose: (_: unknown, __: unknown, done: Completion<null>) => done(succeeded(null)),
      },
    } as unknown as NodeActorOptions,
    () => {},
  );
  let nowUs = 0;
  const timers = new Map<string, { atUs: number; message: GuestMessage }>();
  const tell = (toMessage: (value: unknown) => GuestMessage) => (value: unknown) =>
    defer(() => table.receive(toMessage(value), context));
  const context = {
    nowUs: () => nowUs,
    effect: defer,
    completion: tell,
    listener: tell,
    setTimer: (id: string, atUs: number, message: GuestMessage) =>
      timers.set(id, { atUs, message }),
  } as unknown as NodeContext;
  const hypervisor = new SimulatedHypervisor({ defer });
  const asked = Array.from({ length: count }, (_, at) => {
    const times = { state: [] as number[], images: [] as number[] };
    const answer = <T>(question: Question, value: T, done: Completion<T>): void => {
      times[question].push(nowUs / 1000);
      done(succeeded(value));
    };
    const guest: Guest = {
      ...hypervisor.launch(`vm${at}`, 4096),
      state: (done) => answer('state', 'running', done),
      vmm: {
        isUnchanged: true,
        fault: (done) => done(succeeded(null)),
        images: (done) => answer('images', [], done),
      } as VmmGuest,
    };
    takeOver(table, guest, context);
    return times;
  });
  while (nowUs < 10_000_000) {
    while (later.length > 0) later.shift()?.();
    const [id, next] = [...timers].sort(([, a], [, b]) => a.atUs - b.atUs)[0] ?? assert.fail();
    timers.delete(id);
    nowUs = next.atUs;
    table.receive(next.message, context);
  }
  return asked;
}

test('each of 100 idle VMs is polled as often as a single VM would be, with the polls staggered', () => {
  const asked = questionsTo(100, (table, guest, context) =>
    table.manage({ guest, epoch: 1 }, context),
  );
  const limits = [
    { question: 'images', everyMs: 1_000, atOnce: 21 },
    { question: 'state', everyMs: 3_000, atOnce: 7 },
  ] as const;
  for (const { question, everyMs, atOnce } of limits) {
    const counts = new Map<number, number>();
    for (const times of asked.map((each) => each[question])) {
      const gaps = [...times, 10_000].map((ms, at) => ms - (times[at - 1] ?? 0));
      assert.equal(Math.max(...gaps), everyMs, `${question}: ${times}`);
      // All are asked once when they are taken over.
      for (const ms of times) if (ms > 200) counts.set(ms, (counts.get(ms) ?? 0) + 1);
    }
    assert.equal(Math.max(...counts.values()), atOnce, question);
  }
});

function receive(headStartMs: number): TakeOver {
  return (table, guest, context) =>
    table.received({ guest, epoch: 2, state: 'running', headStartUs: headStartMs * 1000 }, context);
}

test('the run of a VM that was migrated here is reported at once, but its state is polled only after its head start', () => {
  for (const headStartMs of [0, 50, 250]) {
    const [asked] = questionsTo(1, receive(headStartMs));
    assert.deepEqual([asked?.state[0], asked?.images[0]], [headStartMs, 0]);
    assert.ok(asked?.state.includes(3_000), 'the regular polls follow');
  }
});

test('a run whose record is not yet stored is not reported, not even for a stop', () => {
  let isFlushed = false;
  const [asked] = questionsTo(1, (table, guest, context) => {
    table.adopt(guest, 1, () => assert.fail('the record is never stored'), context);
    table.flushImageReport(guest.reference.name, () => (isFlushed = true), context);
  });
  assert.deepEqual([asked?.images, isFlushed], [[], true]);
});

test('a head start that ends early leads to one poll, at once', () => {
  const [asked] = questionsTo(1, (table, guest, context) => {
    receive(50)(table, guest, context);
    table.receive({ type: 'headStartOver', name: guest.reference.name }, context);
  });
  assert.equal(asked?.state[0], 0);
  assert.ok(!asked?.state.includes(50));
});
