import type { X509Certificate } from 'node:crypto';
import { DwcpError } from '../util/errors.ts';
import { invalidValueError } from '../util/input/invalid.ts';
import { isNodeId, NODE_ID_RULE } from '../util/input/name.ts';

const NODE_URI_PREFIX = 'dwcp:node:';

/** Node ids are restricted because they are used in actor paths, certificates and file names. */
export function checkNodeId(nodeId: string): void {
  if (!isNodeId(nodeId))
    throw invalidValueError('the name of a host', nodeId, NODE_ID_RULE, 'ERR_DWCP_IDENTITY');
}

export function nodeUri(nodeId: string): string {
  return `${NODE_URI_PREFIX}${nodeId}`;
}

/**
 * Reads the node id from the certificate's subjectAltName, which must name exactly one node. The
 * subject is ignored.
 */
export function nodeIdOf(certificate: X509Certificate): string {
  const names = (certificate.subjectAltName ?? '')
    .split(', ')
    .filter((name) => name.startsWith(`URI:${NODE_URI_PREFIX}`))
    .map((name) => name.slice(`URI:${NODE_URI_PREFIX}`.length));
  const nodeId = names[0];
  if (names.length !== 1 || !isNodeId(nodeId)) {
    throw new DwcpError(
      'ERR_DWCP_IDENTITY',
      'cannot tell which host a TLS certificate belongs to: the certificate names no dwcp node',
      {
        hint: 'Issue one with "dwcp keys issue NODE".',
      },
    );
  }
  return nodeId;
}
