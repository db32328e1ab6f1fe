import { DwcpError } from '../../util/errors.ts';

/** The link feature of a host that supports the embedder's actors and streams. */
export const EMBEDDER_FEATURE = 'embedder';

/** The error for a peer whose link lacks `EMBEDDER_FEATURE`. */
export function olderReleaseError(peer: string, lacks: 'actors' | 'streams'): DwcpError {
  return new DwcpError(
    'ERR_DWCP_FEATURE',
    `${peer} runs an older release of dwcp, which does not support ${lacks}`,
    { hint: `Upgrade dwcp on ${peer}.` },
  );
}
