import type { World } from '../../world/world.ts';
import { appliedOnce } from './applied-once.ts';
import type { RaftChecker } from './checker.ts';
import { commitNeverRegresses } from './commit-never-regresses.ts';
import { commitment } from './commitment.ts';
import { committedSurvives } from './committed-survives.ts';
import { electedByMajority } from './elected-by-majority.ts';
import { electionSafety } from './election-safety.ts';
import { leaderCompleteness } from './leader-completeness.ts';
import { leases } from './leases.ts';
import { logMatching } from './log-matching.ts';
import { membershipChanges } from './membership-changes.ts';
import { membershipInForce } from './membership-in-force.ts';
import { oneChange } from './one-change.ts';
import { promises } from './promises.ts';
import { stateMachineSafety } from './state-machine-safety.ts';
import { votes } from './votes.ts';

export function raftCheckers(): readonly RaftChecker[] {
  return [
    ...[electionSafety(), logMatching(), leaderCompleteness(), stateMachineSafety()],
    ...[commitNeverRegresses(), committedSurvives(), appliedOnce(), votes(), commitment()],
    ...[membershipChanges(), leases(), promises(), electedByMajority()],
    ...[membershipInForce(), oneChange()],
  ];
}

type Hook = Exclude<keyof RaftChecker, 'name'>;
type Args<H extends Hook> = Parameters<NonNullable<RaftChecker[H]>>;

interface NamedCheck<H extends Hook> {
  readonly name: string;
  readonly check: NonNullable<RaftChecker[H]>;
}

/** Passes events to every checker, and their findings to the world. */
export class RaftWatch {
  readonly #world: World;
  readonly #checksByHook: { readonly [H in Hook]: readonly NamedCheck<H>[] };

  constructor(world: World, checkers: readonly RaftChecker[]) {
    this.#world = world;
    this.#checksByHook = {
      started: checksForHook(checkers, 'started'),
      elected: checksForHook(checkers, 'elected'),
      wrote: checksForHook(checkers, 'wrote'),
      reportedCommit: checksForHook(checkers, 'reportedCommit'),
      applied: checksForHook(checkers, 'applied'),
      committed: checksForHook(checkers, 'committed'),
      vowed: checksForHook(checkers, 'vowed'),
      promised: checksForHook(checkers, 'promised'),
      granted: checksForHook(checkers, 'granted'),
      voted: checksForHook(checkers, 'voted'),
      won: checksForHook(checkers, 'won'),
      counts: checksForHook(checkers, 'counts'),
      leased: checksForHook(checkers, 'leased'),
      did: checksForHook(checkers, 'did'),
    };
  }

  /** True when a checker uses `hook`. Callers need not build the arguments of an unused hook. */
  usesHook(hook: Hook): boolean {
    return this.#checksByHook[hook].length > 0;
  }

  tell<H extends Hook>(hook: H, a: Args<H>[0], b?: Args<H>[1], c?: Args<H>[2]): void {
    for (const { name, check } of this.#checksByHook[hook]) {
      const message = (check as (a: unknown, b: unknown, c: unknown) => string | null)(a, b, c);
      if (message !== null) this.#world.violate(name, message);
    }
  }
}

function checksForHook<H extends Hook>(
  checkers: readonly RaftChecker[],
  hook: H,
): readonly NamedCheck<H>[] {
  return checkers.flatMap((checker) => {
    const check = checker[hook];
    return check === undefined ? [] : [{ name: checker.name, check }];
  });
}
