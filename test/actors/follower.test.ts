import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createNactHost } from '../../src/actors/host/nact-host.ts';
import { followerActor } from '../../src/actors/raft/following/follower.ts';
import { OwnershipMachine } from '../../src/protocols/ownership/machine.ts';
import { systemClock } from '../../src/system/clock.ts';
import { systemRandom } from '../../src/system/random.ts';
import { toPromise } from '../../src/util/promised.ts';
import { sha256 } from './replica-world.ts';

test('a stopped follower fails all pending commands as outcome unknown, including those still in its mailbox', async () => {
  const host = createNactHost({
    clock: systemClock(),
    onFatal: assert.ifError,
    onCrash: assert.ifError,
  });
  const ignore = () => {};
  const follower = host.spawn(
    followerActor({
      self: 'd',
      group: 'g',
      digest: sha256,
      random: systemRandom(),
      application: new OwnershipMachine({ initialVoters: ['a'] }),
      send: ignore,
      onInitialVoters: ignore,
      onStatus: ignore,
      onApplied: ignore,
    }),
  );
  const answers: string[] = [];
  const propose = (name: string) =>
    follower.tell({
      type: 'propose',
      command: Uint8Array.of(1),
      timeoutMs: null,
      done: (outcome) => answers.push(`${name}: ${outcome.ok || outcome.error.code}`),
    });
  propose('read');
  await toPromise((done) => follower.tell({ type: 'status', done }));
  propose('unread');
  host.stop(follower);
  await new Promise<void>((resolve) => host.shutdown(resolve));
  assert.deepEqual(answers, ['read: ERR_DWCP_OUTCOME_UNKNOWN', 'unread: ERR_DWCP_OUTCOME_UNKNOWN']);
});
