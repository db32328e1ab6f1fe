/**
 * Codecs for the two messages by which hosts check that they agree: the introduction, which says
 * which cluster a host is in, and the digest of its replicated state.
 */

import { dwcp } from '#wire';
import type { StateDigest } from '../../protocols/consensus/digests.ts';
import {
  type ClusterIntroduction,
  KNOWN_STARTS_MAX,
} from '../../protocols/ownership/introduction.ts';
import { FORMER_IDENTITIES_MAX } from '../../protocols/ownership/recovery-record.ts';
import { isClusterId } from '../../protocols/ownership/upgrade.ts';
import { tryDecode } from '../../util/protobuf.ts';

const TEXT_LENGTH_MAX = 255;

export function encodeIntroduction(introduction: ClusterIntroduction): Uint8Array {
  const starts = introduction.starts.map(({ host, number, era, bootCount, nonce }) => ({
    host,
    number,
    era,
    life: bootCount,
    nonce,
  }));
  return dwcp.Introduction.encode({ ...introduction, starts }).finish();
}

/** Returns null for malformed or empty input. */
export function decodeIntroduction(bytes: Uint8Array): ClusterIntroduction | null {
  const wire = tryDecode(dwcp.Introduction, bytes);
  if (wire === null || wire.directoryId === '' || !isWithinTextLimit(wire.directoryId)) return null;
  const { identity, directoryId } = wire;
  if (wire.starts.length > KNOWN_STARTS_MAX || (identity && !isClusterId(identity))) return null;
  const starts = wire.starts.map(({ host, number, era, life: bootCount, nonce }) => ({
    host,
    number,
    era,
    bootCount,
    nonce,
  }));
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
    ...(exclusion && { exclusion: { ownedVms: exclusion.ownedVms } }),
  };
}

export function encodeDigest(state: StateDigest): Uint8Array {
  return dwcp.StateDigest.encode(state).finish();
}

export function decodeDigest(bytes: Uint8Array): StateDigest | null {
  const wire = tryDecode(dwcp.StateDigest, bytes);
  if (wire === null || !isWithinTextLimit(wire.digest)) return null;
  return { era: wire.era, index: wire.index, digest: wire.digest };
}

function isWithinTextLimit(text: string): boolean {
  return text.length <= TEXT_LENGTH_MAX;
}
