import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Scheduler } from '../../../src/actors/embedder/actors/scheduler.ts';
import { Supervisor } from '../../../src/actors/embedder/actors/supervisor.ts';
import { ActorRestartTracker } from '../../../src/actors/embedder/restart-tracker.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { ActorTools } from '../../../src/api.ts';
import { QUEUE_LENGTH_MAX } from '../../../src/protocols/messaging/types.ts';

const byte = {
  encode: (value: unknown) => ({ finish: () => Uint8Array.of(value as number) }),
  decode: (bytes: Uint8Array) => bytes[0],
};

test('due timers that are replaced while an async handler runs do not accumulate in the mailbox', async () => {
  let fireLatest = (): void => {};
  const scheduler: Partial<Scheduler> = {
    isStopped: false,
    nowUs: () => 0,
    schedule: () => {},
    cancelTimer: () => {},
    setTimer: (_id, _delayUs, fire) => {
      fireLatest = fire;
    },
  };
  const handled: unknown[] = [];
  const deliveryOf = (payload: Uint8Array) => ({ from: 'a', payload, isAsk: false, answer() {} });
  const initialState = async ({ setTimer }: ActorTools<unknown>) => {
    setTimer('kept', 1, 1);
    fireLatest();
    supervisor.deliver(deliveryOf(Uint8Array.of(2)));
    await null;
    for (let count = 0; count < 4 * QUEUE_LENGTH_MAX; count += 1) {
      setTimer('replaced', 1, 3);
      fireLatest();
    }
  };
  const behavior = (_state: unknown, message: unknown) => handled.push(message);
  const definition = { name: 'timed', message: byte, initialState, behavior };
  const supervisor = new Supervisor(definition, scheduler as Scheduler, 'a', assert.ifError);
  supervisor.start({
    node: { id: 'a' } as DwcpNode,
    restartTracker: new ActorRestartTracker(),
    onException: assert.ifError,
    send: () => {},
    createLocalDelivery: deliveryOf,
  });
  supervisor.runOnce();
  await new Promise(setImmediate);
  let turns = 0;
  while (supervisor.runOnce()) turns += 1;
  assert.deepEqual(handled, [1, 2, 3]);
  assert.ok(turns <= 3 * QUEUE_LENGTH_MAX, `${turns} letters were waiting`);
});
