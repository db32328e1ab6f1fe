/**
 * Decides whether signed statements prove a replica faulty. This is a pure function, so anyone with
 * the public keys reaches the same verdict. Silence, slowness or a wrong state prove nothing. The
 * signer is convicted for:
 *
 * - votes for two digests with the same view and sequence number
 * - a COMMIT for (v, n), then a VIEW-CHANGE with neither its certificate nor a checkpoint covering
 *   n
 * - a VIEW-CHANGE or NEW-VIEW that no correct replica would send
 * - a PRE-PREPARE that contradicts its own NEW-VIEW
 */

import type { SignatureCheck } from '../../../ports/group/signatures.ts';
import {
  decodeViewChanges,
  isValidStatement,
  nestedSignatureChecks,
  type ValidationParameters,
} from '../certificate.ts';
import { decodeStatement } from '../statement.ts';
import type {
  Conviction,
  Digest,
  Offence,
  SignedStatement,
  StatementBody,
  Vote,
  VoteType,
} from '../types.ts';
import { computeNewViewOrder } from '../views/new-view-order.ts';

export interface EvidenceContext extends ValidationParameters {
  readonly nullDigest: Digest;
  readonly isSignatureValid: (check: SignatureCheck) => boolean;
}

const EQUIVOCATION_OFFENCES: Readonly<Record<VoteType, Offence>> = {
  prePrepare: 'two proposals',
  prepare: 'two prepares',
  commit: 'two commits',
  checkpoint: 'two checkpoints',
};

/** Returns null if the statements do not prove any replica faulty. */
export function evaluateFaultProof(
  context: EvidenceContext,
  proof: readonly SignedStatement[],
): Conviction | null {
  const statements = proof.map(({ statement }) => decodeStatement(context.domain, statement));
  const [first, second = null] = statements;
  if (!first || statements.includes(null) || proof.length > 2) return null;
  const accused = first.member;
  if (accused > context.members || (second !== null && second.member !== accused)) return null;
  if (!proof.every((signed) => context.isSignatureValid({ member: accused, ...signed })))
    return null;
  const offence =
    second === null
      ? singleStatementOffence(context, accused, first.body)
      : offenceBetween(context, first.body, second.body);
  return offence === null ? null : { accused, offence, proof };
}

function singleStatementOffence(
  context: EvidenceContext,
  member: number,
  body: StatementBody,
): Offence | null {
  if (body.type !== 'viewChange' && body.type !== 'newView') return null;
  const isHonest =
    isValidStatement(member, body, context) &&
    nestedSignatureChecks(body, context).every(context.isSignatureValid);
  if (isHonest) return null;
  return body.type === 'newView' ? 'invalid new view' : 'invalid view change';
}

function offenceBetween(
  context: EvidenceContext,
  a: StatementBody,
  b: StatementBody,
): Offence | null {
  if ('vote' in a && 'vote' in b) {
    if (!isContradiction(a.vote, b.vote)) return null;
    // A correct replica commits only the batch that it accepted, so votes of different types must
    // agree too. Checkpoints use view 0, so they never conflict with other types.
    return a.type === b.type ? EQUIVOCATION_OFFENCES[a.type] : 'two votes';
  }
  return offenceAgainstViewMessage(context, a, b) ?? offenceAgainstViewMessage(context, b, a);
}

function offenceAgainstViewMessage(
  context: EvidenceContext,
  a: StatementBody,
  b: StatementBody,
): Offence | null {
  if (a.type === 'commit' && b.type === 'viewChange') {
    return isCommitOmitted(a.vote, b) ? 'forgotten commit' : null;
  }
  if (a.type !== 'prePrepare' || b.type !== 'newView' || a.vote.view !== b.view) return null;
  const viewChanges = decodeViewChanges(b.view, b.viewChanges, context);
  if (viewChanges === null) return null;
  const digest = computeNewViewOrder(viewChanges, context.nullDigest).digests.get(a.vote.sequence);
  const contradictsNewView = digest !== undefined && digest !== a.vote.digest;
  return contradictsNewView ? 'proposal against the new view' : null;
}

export function isContradiction(a: Vote, b: Vote): boolean {
  return a.view === b.view && a.sequence === b.sequence && a.digest !== b.digest;
}

/**
 * Whether a VIEW-CHANGE omits a batch for which its sender had sent a COMMIT, which proves the
 * sender faulty. A correct replica includes that batch's prepared certificate in every later
 * VIEW-CHANGE, until a checkpoint covers its sequence number.
 */
export function isCommitOmitted(
  commit: Vote,
  { view, stable, prepared }: Extract<StatementBody, { type: 'viewChange' }>,
): boolean {
  if (view <= commit.view || commit.sequence <= (stable?.vote.sequence ?? 0)) return false;
  const matchingPrepared = prepared.find(({ vote }) => vote.sequence === commit.sequence);
  return (
    matchingPrepared === undefined ||
    matchingPrepared.vote.view < commit.view ||
    isContradiction(matchingPrepared.vote, commit)
  );
}
