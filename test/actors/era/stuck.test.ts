/** Cluster members run as actors in the simulator, and all their proposals are lost for a while. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { calmPlan, World } from '../../../sim/index.ts';
import { simPbftDependencies } from '../../../sim/pbft/dependencies.ts';
import { sha256 } from '../../../sim/pbft/signing.ts';
import type { SimHost } from '../../../sim/world/world.ts';
import type { ReplicaCommand } from '../../../src/actors/consensus/messages.ts';
import type { PbftReplicaOptions } from '../../../src/actors/pbft/options.ts';
import { pbftActor } from '../../../src/actors/pbft/replica.ts';
import { decodeMessage } from '../../../src/actors/pbft/wire.ts';
import { DiskStorage } from '../../../src/storage/records.ts';

const members = [...'abcd'];

function boot(host: SimHost, options: Pick<PbftReplicaOptions, 'send' | 'onStatus'>): void {
  const { openKeys, openLog } = simPbftDependencies(host, new DiskStorage(host.disk), assert.fail);
  const application = {
    execute: () => new Uint8Array(),
    encode: () => new Uint8Array(),
    restore: () => {},
  };
  openKeys('g', (keys) =>
    openLog(1, (log) => {
      assert.ok(keys.ok && log.ok);
      host.spawn(
        pbftActor({
          ...options,
          ...keys.value,
          group: 'g',
          self: host.name,
          members,
          log: log.value,
          digest: sha256,
          application,
        }),
      );
    }),
  );
}

test('a PBFT cluster that loses all proposals reports being stuck after four views, and recovers when the loss ends', () => {
  const world = new World({ seed: 1, plan: calmPlan, hosts: members, clients: [] });
  const problems = new Map<string, string | null>();
  let isBroken = true;
  for (const host of world.hosts) {
    boot(host, {
      onStatus: ({ problem }) => problems.set(host.name, problem),
      send: (peer, body) => {
        const message = decodeMessage('g', body);
        if (isBroken && message?.type === 'statement' && message.batch !== null) return;
        host.send(`${peer}/pbft-g`, { type: 'envelope', peer: host.name, envelope: { body } });
      },
    });
  }
  world.run(2_000_000);
  const answers: string[] = [];
  for (const timeoutMs of [600_000, null]) {
    const proposal: ReplicaCommand = {
      type: 'propose',
      command: Uint8Array.of(1),
      timeoutMs,
      done: (outcome) => answers.push(outcome.ok ? 'ran' : outcome.error.code),
    };
    world.hostNamed('b').receive('pbft-g', proposal, 'b');
  }
  world.run(20_000_000);
  assert.deepEqual(answers, ['ERR_DWCP_STUCK']);
  assert.match(problems.get('b') ?? '', /stuck: 4 views in a row .* no valid proposal arrived/);
  assert.match(problems.get('d') ?? '', /only 1 of 3 members accepted/);
  isBroken = false;
  world.run(25_000_000);
  assert.deepEqual([answers[1], problems.get('b'), world.violation], ['ran', null, null]);
});
