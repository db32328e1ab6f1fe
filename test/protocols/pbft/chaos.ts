/** Runs one random history of a PBFT cluster, and checks its invariants. */
import assert from 'node:assert/strict';
import { type Core, type GroupOptions, PbftGroup } from '../../../sim/pbft/group.ts';
import { faultyReplicasMax } from '../../../src/protocols/consensus/quorum.ts';
import type { MemberId } from '../../../src/protocols/pbft/types.ts';

const SECOND_US = 1_000_000;
const ACTS = 40;

export interface ChaosOptions extends Pick<GroupOptions, 'forge' | 'mutate'> {
  readonly seed: number;
  readonly members: number;
  readonly liars?: readonly MemberId[];
}

export class Violation extends Error {}

export function runChaos({ seed, members, liars = [], ...rest }: ChaosOptions): PbftGroup {
  const group = new PbftGroup({
    cores: Array.from({ length: members }, (_, at) => at + 1),
    members,
    seed,
    ...rest,
    limits: { checkpointEvery: 4, window: 8, chunkBytes: 64 },
    timing: { requestTimeoutUs: 300_000, statusIntervalUs: 100_000 },
  });
  const honest = group.cores.filter(({ member }) => !liars.includes(member));
  const asked: (readonly [Core, number])[] = [];
  for (let act = 0; act < ACTS; act += 1) {
    disturb(group, honest, faultyReplicasMax(members) - liars.length);
    const core = honest[group.random.below(honest.length)];
    if (core?.isUp) asked.push([core, group.propose(core, `c${act}`)]);
    group.run(group.random.below(200_000));
    check(honest);
  }
  heal(group);
  const core = honest[0] as Core;
  const last = group.propose(core, 'last');
  if (!group.run(60 * SECOND_US, () => core.answers.has(last))) {
    throw new Violation(
      `no progress: ${JSON.stringify(group.cores.map((each) => each.pbft.status()))}`,
    );
  }
  check(honest);
  return group;
}

/**
 * Crashes any member, but never more at once than the cluster tolerates. Network faults affect all
 * members.
 */
function disturb(group: PbftGroup, honest: readonly Core[], downMax: number): void {
  const { random } = group;
  const core = honest[random.below(honest.length)] as Core;
  const what = random.below(8);
  if (what === 0 && honest.filter(({ isUp }) => !isUp).length < downMax) group.crash(core);
  else if (what === 1) {
    const down = honest.find(({ isUp }) => !isUp);
    if (down !== undefined) group.start(down);
  } else if (what === 2) {
    const side = new Set(group.cores.filter(() => random.below(2) === 0));
    group.isConnected = (from, to) => side.has(from) === side.has(to);
  } else if (what === 3) group.isConnected = () => true;
  else if (what === 4) group.lossPermyriad = random.below(3_000);
  else if (what === 5) {
    // Restart all members at once. Their state is durable, so nothing may be lost.
    for (const each of honest) if (each.isUp) group.crash(each);
    for (const each of honest) group.start(each);
  }
}

function heal(group: PbftGroup): void {
  group.isConnected = () => true;
  group.lossPermyriad = 0;
  for (const core of group.cores) if (!core.isUp) group.start(core);
}

function check(honest: readonly Core[]): void {
  const order = new Map<number, string>();
  for (const { member, executed, convictions } of honest) {
    for (const [sequence, digest] of executed) {
      const known = order.get(sequence) ?? digest;
      if (known !== digest) throw new Violation(`two batches ran at ${sequence}, one on ${member}`);
      order.set(sequence, digest);
    }
    for (const { accused, offence } of convictions) {
      const isHonest = honest.some((each) => each.member === accused);
      if (isHonest) throw new Violation(`honest ${accused} was accused of ${offence}`);
    }
  }
  const journals = honest.map(({ journal }) => journal.commands);
  const longest = journals.reduce((a, b) => (b.length > a.length ? b : a));
  assert.equal(new Set(longest).size, longest.length, 'every command ran once');
  for (const journal of journals) {
    if (journal.some((each, at) => each !== longest[at])) throw new Violation('journals differ');
  }
}
