/**
 * A hand-over is a signed statement of the final state of an era (a period with one log and one
 * consensus engine). Matching hand-overs from a quorum of voters start the next era.
 */

import { dwcp } from '#wire';
import type { EngineName, VoterKey } from '../../ports/ownership/types.ts';
import { tryDecode } from '../../util/protobuf.ts';
import { PBFT_MEMBERS_MIN, pbftQuorumOf } from './quorum.ts';

/**
 * The most hosts in a cluster under PBFT. The command that switches to PBFT must hold every host's
 * key, and every voter sends every batch to every host.
 */
export const PBFT_HOSTS_MAX = 64;

const SIGNATURE_DOMAIN = 'dwcp-hand-over-1';

/** The consensus engine and the voters during one era, which is the lifetime of one log. */
export interface EraConfiguration {
  readonly era: number;
  readonly engine: EngineName;
  readonly voters: readonly string[];
  /** The cluster's initial voters. Empty until this host has learned about its cluster. */
  readonly initialVoters: readonly string[];
}

/**
 * The statement that voters sign to end one log and start the next. It names the new engine and
 * voters, and the digest of the final state. See `EraHandOver` in `proto/era.proto`.
 */
export interface EraHandOver extends EraConfiguration {
  readonly signers: readonly string[];
  readonly digest: string;
  readonly stateBytes: number;
  /** An operator forced the era after the quorum was lost. Only hosts under Raft accept that. */
  readonly isForced?: true;
}

export interface HostSignature {
  readonly voterKey: VoterKey;
  readonly signature: Uint8Array;
}

export interface EraCertificate {
  readonly handOver: EraHandOver;
  /** The bytes of `handOver` that were signed. */
  readonly statement: Uint8Array;
  readonly signatures: readonly HostSignature[];
}

/**
 * Signs and verifies statements with the keys that hosts use to sign consensus votes. It is
 * synchronous, which is acceptable because it is used rarely.
 */
export interface Signer {
  sign(statement: Uint8Array): HostSignature;
  /** True if the signer's key is certified by the cluster's CA and made this signature. */
  isValidSignature(statement: Uint8Array, signature: HostSignature): boolean;
}

export function signHandOver(handOver: EraHandOver, signer: Signer): EraCertificate {
  const statement = dwcp.EraHandOver.encode({
    ...handOver,
    founders: handOver.initialVoters,
    domain: SIGNATURE_DOMAIN,
  }).finish();
  return { handOver, statement, signatures: [signer.sign(statement)] };
}

/**
 * Verifies a certificate and drops its invalid signatures. Returns null unless the rest allow a
 * host in `eraConfiguration` to advance to the certificate's era. Under PBFT, a quorum of the voters that the
 * host knows must have signed. Under Raft, the voters may have changed while the host was offline,
 * so it trusts the certificate's own list of signers.
 */
export function verifyCertificate(
  certificate: EraCertificate,
  eraConfiguration: EraConfiguration,
  signer: Signer,
): EraCertificate | null {
  const { handOver, statement, signatures } = certificate;
  const isSameCluster =
    eraConfiguration.initialVoters.length === 0 ||
    eraConfiguration.initialVoters.join() === handOver.initialVoters.join();
  const voters = new Set(
    eraConfiguration.engine === 'raft' ? handOver.signers : eraConfiguration.voters,
  );
  const isForced = handOver.isForced === true && eraConfiguration.engine === 'raft';
  if (
    !isSameCluster ||
    handOver.era <= eraConfiguration.era ||
    (voters.size < PBFT_MEMBERS_MIN && !isForced)
  )
    return null;
  const validSignatures = [...new Set(handOver.signers.slice(0, PBFT_HOSTS_MAX))]
    .flatMap((name) => signatures.find(({ voterKey }) => voterKey.nodeId === name) ?? [])
    .filter((signature) => signer.isValidSignature(statement, signature));
  const voterSignatures = validSignatures.filter(({ voterKey }) => voters.has(voterKey.nodeId));
  return voterSignatures.length >= (isForced ? 1 : pbftQuorumOf(voters.size))
    ? { ...certificate, signatures: validSignatures }
    : null;
}

export function certificateToWire({ statement, signatures }: EraCertificate): dwcp.IEraCertificate {
  return { statement, signatures: signatures.map(signatureToWire) };
}

export function signatureToWire({ voterKey, signature }: HostSignature): dwcp.IEraSignature {
  return { card: voterKey, signature };
}

/** Returns null if the statement is not a hand-over. Does not verify the signatures. */
export function certificateFromWire({
  statement,
  signatures,
}: dwcp.EraCertificate): EraCertificate | null {
  const wire = tryDecode(dwcp.EraHandOver, statement);
  if (wire?.domain !== SIGNATURE_DOMAIN) return null;
  const { era, engine, founders: initialVoters, voters, signers, digest, stateBytes } = wire;
  if (engine !== 'raft' && engine !== 'pbft') return null;
  const handOver = { era, engine, initialVoters, voters, signers, digest, stateBytes } as const;
  return {
    handOver: wire.isForced ? { ...handOver, isForced: true } : handOver,
    statement,
    signatures: signatures.map(signatureFromWire),
  };
}

export function signatureFromWire({ card, signature }: dwcp.EraSignature): HostSignature {
  return {
    voterKey: voterKeyFromWire(card ?? new dwcp.PbftCard()),
    signature: Uint8Array.from(signature),
  };
}

export function chainToWire(chain: readonly EraCertificate[]): dwcp.IEraChain {
  return { certificates: chain.map(certificateToWire) };
}

export function chainFromWire({ certificates }: dwcp.EraChain): readonly EraCertificate[] {
  return certificates.flatMap((wire) => certificateFromWire(wire) ?? []);
}

export function voterKeyFromWire(wire: dwcp.PbftCard): VoterKey {
  const { group, nodeId, publicKey, certificatePem, signature } = wire;
  return { group, nodeId, publicKey, certificatePem, signature };
}
