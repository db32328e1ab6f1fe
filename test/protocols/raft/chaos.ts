/** Generates client requests and faults for a test network, until its random choices run out. */
import type { Choices } from './choices.ts';
import type { Network } from './network.ts';

/** After each event: mostly nothing, sometimes a client, now and then a fault. */
export function chaos(network: Network, choices: Choices): void {
  if (choices.isLull(network.timeUs)) return;
  const byte = choices.byte();
  if (byte < 190) return;
  const ids = [...network.hosts.keys()];
  const chosen = ids[choices.byte() % ids.length] ?? 1;
  const target = network.leader?.id ?? chosen;
  if (byte < 215) network.propose(target, Uint8Array.of(choices.byte(), byte));
  else if (byte < 222) network.read(chosen, 'linearizable');
  else if (byte < 226) network.read(target, { maxDriftPpm: 0 });
  else if (byte < 230) network.crash(chosen);
  else if (byte < 238) {
    if (network.host(chosen).raft === null) network.boot(chosen);
  } else if (byte < 242) changeMembers(network, choices, target, chosen);
  else if (byte < 245) network.input(target, { type: 'transferLeadership', to: chosen });
  else if (byte < 248) network.input(target, { type: 'unreachable', id: chosen });
  else if (byte < 250) network.input(chosen, { type: 'campaign' });
  else if (byte < 253) network.cut.add(`${target}>${chosen}`).add(`${chosen}>${target}`);
  else network.cut.clear();
}

function changeMembers(network: Network, choices: Choices, leader: number, id: number): void {
  const byte = choices.byte();
  const ops = ['addVoter', 'addLearner', 'remove', 'addVoter'] as const;
  const other = (byte % network.hosts.size) + 1;
  const change = { op: ops[byte % 4] ?? 'addVoter', id };
  const second = { op: ops[(byte >> 2) % 4] ?? 'addVoter', id: other };
  const joint = byte >= 128;
  network.change(leader, joint && other !== id ? [change, second] : [change], joint);
}
