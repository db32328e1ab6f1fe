/** Quorum certificates, which anyone with the replicas' public keys can verify. */

import type { SignatureCheck } from '../../ports/group/signatures.ts';
import { pbftQuorumOf } from '../consensus/quorum.ts';
import { primaryOf } from './primary.ts';
import { decodeStatement, encodeVoteStatement } from './statement.ts';
import type {
  Certificate,
  MemberId,
  SignedStatement,
  SigningDomain,
  StatementBody,
  ViewChange,
  VoteType,
} from './types.ts';

/** The parameters of one PBFT group, against which messages and certificates are validated. */
export interface ValidationParameters {
  readonly domain: SigningDomain;
  readonly members: number;
  readonly batchesPerCheckpoint: number;
  readonly window: number;
}

/**
 * Whether a quorum of distinct replicas signed. A duplicate signer makes the certificate invalid.
 */
export function hasQuorum({ signatures }: Certificate, members: number): boolean {
  if (signatures.length < pbftQuorumOf(members) || signatures.length > members) return false;
  const signers = signatures.map(({ member }) => member);
  return signers.every((member, at) => member <= members && signers.indexOf(member) === at);
}

export function signatureCheckOf(
  member: MemberId,
  { statement, signature }: SignedStatement,
): SignatureCheck {
  return { member, statement, signature };
}

/**
 * The signatures to verify. A prepared certificate has the primary's PRE-PREPARE and the backups'
 * PREPAREs. In other certificates, all votes have the same type.
 */
export function certificateSignatureChecks(
  { domain, members }: ValidationParameters,
  { vote, signatures }: Certificate,
  type: Exclude<VoteType, 'prePrepare'>,
): readonly SignatureCheck[] {
  const primary = type === 'prepare' ? primaryOf(vote.view, members) : null;
  return signatures.map(({ member, signature }) => {
    const statementType = member === primary ? 'prePrepare' : type;
    return {
      member,
      statement: encodeVoteStatement(domain, member, statementType, vote),
      signature,
    };
  });
}

/** A prepared certificate must include the primary's PRE-PREPARE, however many backups signed. */
export function isPreparedCertificate(certificate: Certificate, members: number): boolean {
  const primary = primaryOf(certificate.vote.view, members);
  const hasPrimarySignature = certificate.signatures.some(({ member }) => member === primary);
  return certificate.vote.view > 0 && hasPrimarySignature && hasQuorum(certificate, members);
}

export function isStableCheckpointCertificate(
  certificate: Certificate,
  rules: ValidationParameters,
): boolean {
  const { view, sequence } = certificate.vote;
  const isCheckpoint = view === 0 && sequence % rules.batchesPerCheckpoint === 0;
  return isCheckpoint && hasQuorum(certificate, rules.members);
}

/** Checks everything but signatures. A correct replica's VIEW-CHANGE always passes. */
function isValidViewChange(
  { view, stable, prepared }: ViewChange,
  rules: ValidationParameters,
): boolean {
  if (stable !== null && !isStableCheckpointCertificate(stable, rules)) return false;
  const lowWatermark = stable?.vote.sequence ?? 0;
  let previousSequence = lowWatermark;
  for (const certificate of prepared) {
    const { vote } = certificate;
    const isInOrderAndWindow =
      vote.sequence > previousSequence && vote.sequence <= lowWatermark + rules.window;
    if (
      !isInOrderAndWindow ||
      vote.view >= view ||
      !isPreparedCertificate(certificate, rules.members)
    )
      return false;
    previousSequence = vote.sequence;
  }
  return true;
}

export interface SignedViewChange {
  readonly member: MemberId;
  readonly signed: SignedStatement;
  readonly viewChange: ViewChange;
}

/**
 * Decodes the VIEW-CHANGEs of a NEW-VIEW. Null unless they are valid, for this view, and from a
 * quorum.
 */
export function decodeViewChanges(
  view: number,
  signed: readonly SignedStatement[],
  rules: ValidationParameters,
): readonly SignedViewChange[] | null {
  const viewChanges: SignedViewChange[] = [];
  for (const each of signed) {
    const statement = decodeStatement(rules.domain, each.statement);
    const viewChange = statement?.body;
    if (statement === null || viewChange?.type !== 'viewChange') return null;
    if (statement.member > rules.members) return null;
    if (viewChange.view !== view || !isValidViewChange(viewChange, rules)) return null;
    viewChanges.push({ member: statement.member, signed: each, viewChange });
  }
  const members = new Set(viewChanges.map(({ member }) => member));
  return members.size === viewChanges.length && members.size >= pbftQuorumOf(rules.members)
    ? viewChanges
    : null;
}

/** Whether a correct replica could have sent this statement. Does not verify signatures. */
export function isValidStatement(
  member: MemberId,
  body: StatementBody,
  rules: ValidationParameters,
): boolean {
  switch (body.type) {
    case 'request':
      return true;
    case 'viewChange':
      return isValidViewChange(body, rules);
    case 'newView':
      return (
        member === primaryOf(body.view, rules.members) &&
        decodeViewChanges(body.view, body.viewChanges, rules) !== null
      );
    case 'checkpoint':
      return body.vote.sequence % rules.batchesPerCheckpoint === 0;
    case 'commit':
      return true;
    default:
      // Only the primary sends a PRE-PREPARE, which takes the place of its PREPARE.
      return (member === primaryOf(body.vote.view, rules.members)) === (body.type === 'prePrepare');
  }
}

/** The signatures to verify inside a VIEW-CHANGE or NEW-VIEW, not including the message's own. */
export function nestedSignatureChecks(
  body: StatementBody,
  rules: ValidationParameters,
): readonly SignatureCheck[] {
  const checks: SignatureCheck[] = [];
  if (body.type === 'viewChange') {
    if (body.stable !== null)
      checks.push(...certificateSignatureChecks(rules, body.stable, 'checkpoint'));
    for (const each of body.prepared)
      checks.push(...certificateSignatureChecks(rules, each, 'prepare'));
  } else if (body.type === 'newView') {
    for (const each of decodeViewChanges(body.view, body.viewChanges, rules) ?? []) {
      checks.push(
        signatureCheckOf(each.member, each.signed),
        ...nestedSignatureChecks(each.viewChange, rules),
      );
    }
  }
  return checks;
}
