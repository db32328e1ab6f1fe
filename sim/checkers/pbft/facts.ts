/** What the checkers of a group with liars see: what honest members ran, and whom they accuse. */
import { faultyMax } from '../../../src/protocols/pbft/quorum.ts';
import type {
  Body,
  Certificate,
  Conviction,
  Effect,
  Input,
  MemberId,
  Signed,
} from '../../../src/protocols/pbft/types.ts';

export interface PbftFacts {
  readonly members: number;
  readonly liars: ReadonlySet<MemberId>;
  /** By sequence number, what honest members hold for it. */
  readonly ran: ReadonlyMap<number, readonly Certificate[]>;
  /** Every NEW-VIEW that an honest member has entered, its own too. */
  readonly newViews: ReadonlySet<Signed>;
  /** By view, the honest members that signed a VIEW-CHANGE to it. */
  readonly changedTo: ReadonlyMap<number, ReadonlySet<MemberId>>;
}

/** Follows one life of an honest member. Answers say what the member did wrong. */
export interface Observer {
  readonly name: string;
  /** Before the step. */
  input?(input: Input, nowUs: number): string | null;
  /** After the step, for each effect but `send`. */
  effect?(effect: Effect): string | null;
  signs?(body: Body): string | null;
}

/** Answers say what is wrong. */
export interface PbftChecker {
  readonly name: string;
  readonly executed?: (facts: PbftFacts, by: MemberId, certificate: Certificate) => string | null;
  readonly convicted?: (facts: PbftFacts, by: MemberId, conviction: Conviction) => string | null;
}

/** No more lie than the group was made for. */
export function isBearable({ members, liars }: PbftFacts): boolean {
  return liars.size <= faultyMax(members);
}

/** What an honest member ran at that place, when it was something else. */
export function otherRun({ ran }: PbftFacts, { vote }: Certificate): Certificate | null {
  return ran.get(vote.sequence)?.find((each) => each.vote.digest !== vote.digest) ?? null;
}
