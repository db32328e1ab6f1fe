/** What the PBFT checkers know: the executions and accusations of honest members. */
import { faultyReplicasMax } from '../../../src/protocols/consensus/quorum.ts';
import type {
  Certificate,
  Conviction,
  Effect,
  Input,
  MemberId,
  SignedStatement,
  StatementBody,
} from '../../../src/protocols/pbft/types.ts';

export interface PbftFacts {
  readonly members: number;
  readonly liars: ReadonlySet<MemberId>;
  /** The certificates that honest members hold, by sequence number. */
  readonly ran: ReadonlyMap<number, readonly Certificate[]>;
  /** Every NEW-VIEW that an honest member has entered, its own too. */
  readonly newViews: ReadonlySet<SignedStatement>;
  /** The honest members that signed a VIEW-CHANGE, by target view. */
  readonly changedTo: ReadonlyMap<number, ReadonlySet<MemberId>>;
}

/** Observes an honest member for one boot. Each hook returns a violation, or null. */
export interface Observer {
  readonly name: string;
  /** Before the step. */
  input?(input: Input, nowUs: number): string | null;
  /** After the step, for each effect but `send`. */
  effect?(effect: Effect): string | null;
  signs?(body: StatementBody): string | null;
}

/** Each hook returns a description of the violation, or null. */
export interface PbftChecker {
  readonly name: string;
  readonly executed?: (facts: PbftFacts, by: MemberId, certificate: Certificate) => string | null;
  readonly convicted?: (facts: PbftFacts, by: MemberId, conviction: Conviction) => string | null;
}

/** True if at most f members are faulty, which PBFT tolerates. */
export function isWithinFaultBound({ members, liars }: PbftFacts): boolean {
  return liars.size <= faultyReplicasMax(members);
}

/** The certificate of a different batch that an honest member ran at the same sequence number. */
export function otherRun({ ran }: PbftFacts, { vote }: Certificate): Certificate | null {
  return ran.get(vote.sequence)?.find((each) => each.vote.digest !== vote.digest) ?? null;
}
