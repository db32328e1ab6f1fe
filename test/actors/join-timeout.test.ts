import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type GroupChangeActorOptions,
  type GroupChangeMessage,
  spawnGroupChangeActor,
} from '../../src/actors/consensus/changes.ts';
import type { ActorContext, ActorRef, SpawnOptions } from '../../src/actors/host/system.ts';

/** Polls a join that never completes once a second, and returns the second in which it fails. */
function secondsUntilTimeout(receivedMibAt: (seconds: number) => number): number {
  let seconds = 0;
  const context = {
    nowUs: () => seconds * 1e6,
    effect: (run: () => void) => run(),
    completion: () => () => {},
    setTimer: () => {},
  };
  const spawn = <S, M>({ initialState, behavior }: SpawnOptions<S, M>): ActorRef<M> => {
    const actorContext = context as unknown as ActorContext<M>;
    const state = initialState(actorContext);
    return {
      tell: (message: M) => behavior(state, message, actorContext),
    } as unknown as ActorRef<M>;
  };
  const log = {
    status: { snapshotMibReceived: 0 },
    group: () => ({ voters: [], problem: 'still receiving' }),
    machine: {
      hosts: { list: () => [] },
      list: () => [],
      hostsUnableToApply: () => [],
      documents: { sizeBytes: 0 },
      collections: { sizeBytes: 0 },
    },
  };
  const options = {
    self: 'b',
    log,
    dialHost: () => {},
    whyUnlinked: () => {},
  } as unknown as GroupChangeActorOptions;
  const actor: ActorRef<GroupChangeMessage> = spawnGroupChangeActor({ spawn }, options);
  const answers: string[] = [];
  actor.tell({
    type: 'join',
    address: { host: '127.0.0.1', port: 1 },
    done: (outcome) => answers.push(outcome.ok ? 'joined' : outcome.error.code),
  });
  while (answers.length === 0 && seconds < 1_000) {
    seconds += 1;
    log.status.snapshotMibReceived = receivedMibAt(seconds);
    actor.tell({ type: 'poll' });
  }
  assert.deepEqual(answers, ['ERR_DWCP_TIMEOUT']);
  return seconds;
}

test('a join keeps the time that it has earned when its download starts over', () => {
  assert.equal(
    secondsUntilTimeout((seconds) => (seconds < 30 ? 10 : 0)),
    25 + 10 * 8,
  );
});

test('a join whose download keeps starting over still times out', () => {
  assert.equal(
    secondsUntilTimeout((seconds) => seconds % 11),
    25 + 10 * 8,
  );
});
