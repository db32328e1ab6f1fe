/**
 * Codecs for the two messages by which hosts check that they agree: the introduction, which says
 * which cluster a host is in, and the digest of its replicated state.
 */

import { dwcp } from '#wire';
import type { StateDigest } from '../../protocols/consensus/digests.ts';
import {
  type ClusterIntroduction,
  KNOWN_STARTS_MAX,
  type KnownAgentStart,
} from '../../protocols/ownership/introduction.ts';
import { FORMER_IDENTITIES_MAX } from '../../protocols/ownership/recovery-record.ts';
import { isClusterId } from '../../protocols/ownership/upgrade.ts';

const TEXT_LENGTH_MAX = 255;

export function encodeIntroduction(introduction: ClusterIntroduction): Uint8Array {
  const { identity, directoryId, starts, formerIdentities = [], exclusion } = introduction;
  const wireStarts = starts.map(({ bootCount, ...start }) => ({ ...start, life: bootCount }));
  const wire = { identity: identity ?? '', directoryId, starts: wireStarts };
  return dwcp.Introduction.encode({
    ...wire,
    format: introduction.format ?? null,
    formerIdentities: [...formerIdentities],
    exclusion: exclusion ? { ownedVms: [...exclusion.ownedVms] } : null,
  }).finish();
}

/** Returns null for malformed or empty input. */
export function decodeIntroduction(bytes: Uint8Array): ClusterIntroduction | null {
  const wire = tryDecode(() => dwcp.Introduction.decode(bytes));
  if (wire === null || wire.directoryId === '' || !isWithinTextLimit(wire.directoryId)) return null;
  const { identity, directoryId } = wire;
  if (wire.starts.length > KNOWN_STARTS_MAX || (identity && !isClusterId(identity))) return null;
  const starts = wire.starts.map(
    ({ host, number, era, life, nonce }): KnownAgentStart => ({
      host: host ?? '',
      number: Number(number),
      era: Number(era),
      bootCount: Number(life),
      nonce: nonce ?? '',
    }),
  );
  const areStartsValid = starts.every(
    ({ host, nonce }) => isWithinTextLimit(host) && isWithinTextLimit(nonce),
  );
  const { formerIdentities, exclusion } = wire;
  if (!areStartsValid || formerIdentities.length > FORMER_IDENTITIES_MAX) return null;
  if (!formerIdentities.every(isClusterId)) return null;
  return {
    identity: identity || null,
    directoryId,
    starts,
    ...(wire.format > 0 && { format: wire.format }),
    ...(formerIdentities.length > 0 && { formerIdentities }),
    ...(exclusion && { exclusion: { ownedVms: exclusion.ownedVms ?? [] } }),
  };
}

export function encodeDigest(state: StateDigest): Uint8Array {
  return dwcp.StateDigest.encode(state).finish();
}

export function decodeDigest(bytes: Uint8Array): StateDigest | null {
  const wire = tryDecode(() => dwcp.StateDigest.decode(bytes));
  if (wire === null || !isWithinTextLimit(wire.digest)) return null;
  return { era: Number(wire.era), index: Number(wire.index), digest: wire.digest };
}

function isWithinTextLimit(text: string): boolean {
  return text.length <= TEXT_LENGTH_MAX;
}

function tryDecode<T>(decode: () => T): T | null {
  try {
    return decode();
  } catch {
    return null;
  }
}
