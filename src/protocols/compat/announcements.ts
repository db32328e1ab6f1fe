/**
 * What this host announces only because 0.3.0 listens for it, and how 0.3.0 is told from the
 * releases before it. All of these speak protocol version 1, so they know each other by features.
 * Later releases raise the version instead.
 */

import { DwcpError } from '../../util/errors.ts';

/** Without these link features, 0.3.0 takes a peer for an older release. */
export const FEATURES_FOR_0_3_0: readonly string[] = [
  'modes',
  'embedder',
  'memory-blocks',
  'large-disks',
  'volumes',
  'tcp-direct',
  'compressed-bytes',
];

/** Without this field, 0.3.0 takes the refusal of a stream to mean that headers are unsupported. */
export const STREAM_FAILURE_FOR_0_3_0 = { sawHeader: true } as const;

/** Without this field, a plan of 0.3.0 holds no migration from this host. */
export const HOST_FACTS_FOR_0_3_0 = { canHold: true } as const;

/** Every agent and every relay of 0.3.0 announces it, and no older release does. */
const FEATURE_SINCE_0_3_0 = 'compressed-bytes';

/**
 * Refuses a peer that runs a release before 0.3.0. The peer is sent the message but not the hint,
 * so the message itself says what to do.
 */
export function olderReleaseRefusal(
  peer: string,
  protocolVersion: number,
  features: readonly string[],
): DwcpError | null {
  if (protocolVersion > 1 || features.includes(FEATURE_SINCE_0_3_0)) return null;
  const what = `${peer} runs a release of dwcp before 0.3.0, which 0.4.0 and later do not connect to: upgrade ${peer} to 0.3.0 first`;
  return new DwcpError('ERR_DWCP_VERSION', what, {
    hint: 'Its VMs keep running. See "From a release before 0.3.0" in docs/releases.md.',
  });
}
