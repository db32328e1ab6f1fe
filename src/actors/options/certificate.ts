import type { StartNodeOptions } from '../../api.ts';
import type { Credentials } from '../../identity/credentials.ts';
import { DwcpError } from '../../util/errors.ts';

/**
 * Refuses a certificate that belongs to another node id. Peers would reject it, with a less helpful
 * error.
 */
export function checkCertificateNodeId(
  { id, identity }: StartNodeOptions,
  credentials: Credentials,
): void {
  const { nodeId } = credentials.identity;
  if (nodeId === id) return;
  const what = `the TLS certificate does not match the configured name of this host: ${identity.certFile} is the certificate of "${nodeId}", not "${id}"`;
  throw new DwcpError('ERR_DWCP_IDENTITY', what, {
    hint: `Issue one with: dwcp keys issue ${id}`,
  });
}
