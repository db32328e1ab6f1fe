/**
 * Makes a host equivocate under PBFT: some peers get its real votes, and the others get votes for
 * an empty batch.
 */
import { sign } from 'node:crypto';
import type { MessageTampererFactory } from '../../actors/pbft/open.ts';
import { decodeMessage, encodeMessage } from '../../actors/pbft/wire.ts';
import { NULL_BATCH } from '../../protocols/pbft/batch.ts';
import { decodeDomain, decodeStatement, encodeStatement } from '../../protocols/pbft/statement.ts';
import type { MemberId } from '../../protocols/pbft/types.ts';
import { sha256Hex } from '../../system/sha256.ts';

/** `deceivedPeers` are the peers that get the false votes. */
export function equivocator(
  group: string,
  self: MemberId,
  deceivedPeers: readonly string[],
): MessageTampererFactory {
  const digest = sha256Hex(NULL_BATCH);
  return (privateKey) => (peer, body) => {
    const message = decodeMessage(group, body);
    if (message?.type !== 'statement' || !deceivedPeers.includes(peer)) return [body];
    const domain = decodeDomain(message.signed.statement);
    const decodedStatement =
      domain === null ? null : decodeStatement(domain, message.signed.statement);
    if (domain === null || decodedStatement?.member !== self || !('vote' in decodedStatement.body))
      return [body];
    const { type, vote } = decodedStatement.body;
    if (type === 'checkpoint') return [body];
    const conflictingVote = { member: self, body: { type, vote: { ...vote, digest } } };
    const statement = encodeStatement(domain, conflictingVote);
    const signature = new Uint8Array(sign(null, statement, privateKey));
    const signed = { statement, signature };
    return [encodeMessage(group, { ...message, signed, batch: null })];
  };
}
