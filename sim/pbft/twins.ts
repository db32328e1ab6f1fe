/**
 * The Twins test (Bano et al., 2020) for four members and four rounds. One member is duplicated: it
 * runs as two cores that share a key but no state. In each round, which is one view, the five cores
 * are split into two partitions. The cases enumerate every sequence of four splits.
 */
import { type Core, PbftGroup } from './group.ts';

/**
 * The ways to split five cores into two partitions: each non-empty subset of the first four is cut
 * off from the duplicate.
 */
const SPLITS = 15;
const ROUNDS = 4;
export const TWINS_CASES: number = SPLITS ** ROUNDS;

/** The first and the last core are both member 1, the Byzantine member. */
const CORES = [1, 2, 3, 4, 1];
const ROUND_US = 5_000;
const PROGRESS_US = 60_000_000;

/** Returns the violation, or null. `number` is below {@link TWINS_CASES}. */
export function runTwinsCase(number: number): string | null {
  const group = new PbftGroup({
    cores: CORES,
    members: 4,
    seed: 1,
    latencyUs: { min: 100, max: 100 },
    timing: { requestTimeoutUs: 1_000_000, statusIntervalUs: 100_000 },
  });
  const honest = group.cores.filter(({ member }) => member !== 1);
  for (const split of splitsOf(number)) {
    group.isConnected = (from, to) => isInside(split, from) === isInside(split, to);
    for (const core of group.cores) group.propose(core, `${core.index} in ${group.nowUs}`);
    group.run(ROUND_US);
    // Force a view change. Its messages are delivered in the next round.
    for (const core of group.cores) group.step(core, { type: 'timer', id: 'view' });
  }
  group.isConnected = () => true;
  const [first] = honest;
  if (first === undefined) return 'nobody is honest';
  const last = group.propose(first, 'last');
  if (!group.run(PROGRESS_US, () => first.answers.has(last))) return 'no progress after healing';
  return disagreement(honest) ?? findFalseConviction(honest);
}

/**
 * Describes a case in words: for each round, the members that are cut off from the duplicate core.
 */
export function describeTwinsCase(number: number): string {
  const parts = splitsOf(number).map((split) =>
    CORES.flatMap((member, index) => ((split >> index) & 1 ? [member] : [])).join('+'),
  );
  return `case ${number} (${parts.join(', ')} without the twin)`;
}

/**
 * Consecutive case numbers share their first rounds, so those statements are encoded and signed
 * only once.
 */
function splitsOf(number: number): readonly number[] {
  return Array.from({ length: ROUNDS }, (_, round) => {
    return 1 + (Math.floor(number / SPLITS ** (ROUNDS - 1 - round)) % SPLITS);
  });
}

function isInside(split: number, { index }: Core): boolean {
  return ((split >> index) & 1) === 1;
}

function disagreement(honest: readonly Core[]): string | null {
  const order = new Map<number, string>();
  for (const { member, executed } of honest) {
    for (const [sequence, digest] of executed) {
      if ((order.get(sequence) ?? digest) !== digest) {
        return `member ${member} ran another batch at ${sequence}`;
      }
      order.set(sequence, digest);
    }
  }
  return null;
}

function findFalseConviction(honest: readonly Core[]): string | null {
  const accused = honest
    .flatMap(({ convictions }) => convictions)
    .find((each) => each.accused !== 1);
  return accused === undefined
    ? null
    : `honest ${accused.accused} is accused of ${accused.offence}`;
}
