import assert from 'node:assert/strict';
import { test } from 'node:test';
import { GuestTable } from '../../../src/actors/node/guests.ts';
import type { GuestMessage, NodeContext } from '../../../src/actors/node/messages.ts';
import type { NodeActorOptions } from '../../../src/actors/node/options.ts';
import { NodeView } from '../../../src/actors/view/view.ts';
import type { Guest } from '../../../src/ports/hypervisor.ts';
import { type Completion, succeeded } from '../../../src/util/errors.ts';
import { SimulatedHypervisor } from './simulated-hypervisor.ts';

type Question = 'state' | 'images';

/** Runs a table of idle VMs for ten seconds. Returns when each VM was asked what, in ms. */
function questionsTo(count: number): readonly Record<Question, number[]>[] {
  const later: (() => void)[] = [];
  const defer = (run: () => void): void => void later.push(run);
  const table = new GuestTable(
    {
      view: new NodeView(),
      hypervisors: new Map(),
      offRecords: { drop: () => {} },
      ownership: {
        history: () => ({}),
        propose: (_: unknown, __: unknown, done: Completion<null>) => done(succeeded(null)),
      },
    } as unknown as NodeActorOptions,
    () => {},
  );
  let [nowUs, pollUs] = [0, 0];
  const tell = (toMessage: (value: unknown) => GuestMessage) => (value: unknown) =>
    defer(() => table.receive(toMessage(value), context));
  const context = {
    nowUs: () => nowUs,
    effect: defer,
    completion: tell,
    listener: tell,
    setTimer: (_: string, atUs: number) => {
      pollUs = atUs;
    },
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
      isUnchanged: true,
      state: (done) => answer('state', 'running', done),
      images: (done) => answer('images', [], done),
    };
    table.manage(guest, 1, context);
    return times;
  });
  while (nowUs < 10_000_000) {
    while (later.length > 0) later.shift()?.();
    nowUs = pollUs;
    table.receive({ type: 'poll' }, context);
  }
  return asked;
}

test('each of 100 idle VMs is polled as often as a single VM would be, with the polls staggered', () => {
  const asked = questionsTo(100);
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
