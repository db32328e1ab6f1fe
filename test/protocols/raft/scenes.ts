/** Starting points for Raft tests: a single core, or a cluster with a leader. */

import type { Message } from '../../../src/protocols/raft/data.ts';
import { createRaft } from '../../../src/protocols/raft/raft.ts';
import type { Effect, Raft, RaftStatus, Restored } from '../../../src/protocols/raft/types.ts';
import { Network, type NetworkOptions } from './network.ts';
import type { TestHost } from './test-host.ts';

export const SECOND = 1_000_000;

export function alone(restored: Restored, id: number = 1): Raft {
  const raft = createRaft({ id, restored, random: { below: () => 0 } });
  raft.step({ type: 'start', nowUs: 0 });
  return raft;
}

export function sent<T extends Message['type']>(
  effects: readonly Effect[],
  type: T,
): readonly Extract<Message, { type: T }>[] {
  return effects.flatMap((effect) =>
    effect.type === 'send' && effect.message.type === type
      ? [effect.message as Extract<Message, { type: T }>]
      : [],
  );
}

/** A fault-free network whose leader has committed an entry in its own term. */
export function withLeader(options: Partial<NetworkOptions> = {}): {
  readonly network: Network;
  readonly leader: TestHost;
} {
  const network = new Network({ voters: 3, joiners: 0, ...options });
  network.run(5_000_000, () => {
    const status = network.leader?.raft?.status();
    return status !== undefined && status.commitIndex > 0;
  });
  network.run(200_000);
  const { leader } = network;
  if (leader === null) throw new Error('nobody was elected');
  return { network, leader };
}

export function followersOf(network: Network, leader: TestHost): readonly TestHost[] {
  return [...network.hosts.values()].filter(({ id }) => id !== leader.id);
}

export function statusOf(host: TestHost): RaftStatus {
  if (host.raft === null) throw new Error(`${host.id} is down`);
  return host.raft.status();
}
