/**
 * Byzantine behaviours for `PbftGroup`. Each replaces a core's messages, and can sign only with
 * that member's key.
 */
import { NULL_BATCH } from '../../src/protocols/pbft/batch.ts';
import { decodeStatement, encodeStatement } from '../../src/protocols/pbft/statement.ts';
import type {
  MemberId,
  Message,
  Statement,
  StatementBody,
  StatementMessage,
} from '../../src/protocols/pbft/types.ts';
import { type Core, DOMAIN } from './group.ts';
import { sha256, simulatedSignature } from './signing.ts';

export type Forge = (from: Core, to: Core, message: Message) => readonly Message[] | null;

const NULL_DIGEST = sha256(NULL_BATCH);

export function signedMessage(
  member: MemberId,
  body: StatementBody,
  beside: Partial<StatementMessage> = {},
): StatementMessage {
  const statement = encodeStatement(DOMAIN, { member, body });
  const signed = { statement, signature: simulatedSignature(member, statement) };
  return { type: 'statement', signed, batch: null, proposalSignature: null, ...beside };
}

/** Decodes the statement in `message` if `member` is its author. Otherwise returns null. */
export function ownStatement(member: MemberId, message: Message): Statement | null {
  if (message.type !== 'statement') return null;
  const statement = decodeStatement(DOMAIN, message.signed.statement);
  return statement?.member === member ? statement : null;
}

/**
 * Sends the real proposals and votes to half of the members, and ones for the null batch to the
 * other half.
 */
export function equivocating(liar: MemberId): Forge {
  return (from, to, message) => {
    const statement = from.member === liar ? ownStatement(liar, message) : null;
    if (statement === null || !('vote' in statement.body) || statement.body.type === 'checkpoint')
      return null;
    if (to.member % 2 === 0) return null;
    const vote = { ...statement.body.vote, digest: NULL_DIGEST };
    return [signedMessage(liar, { type: statement.body.type, vote })];
  };
}

/** Sends nothing to half of the members, which must then learn everything from their peers. */
export function selective(liar: MemberId): Forge {
  return (from, to) => (from.member === liar && to.member % 2 === 0 ? [] : null);
}
