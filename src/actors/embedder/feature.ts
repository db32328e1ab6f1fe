import { DwcpError } from '../../util/errors.ts';

/** The link feature of a host that supports the embedder's actors and streams. */
export const EMBEDDER_FEATURE = 'embedder';

/** The error for a peer whose link lacks `EMBEDDER_FEATURE`. */
export function olderReleaseError(peer: string, missingFeature: 'actors' | 'streams'): DwcpError {
  return new DwcpError(
    'ERR_DWCP_FEATURE',
    `${peer} runs a release before 0.2.0, which does not support ${missingFeature}`,
    { hint: `Upgrade dwcp on ${peer}.` },
  );
}
