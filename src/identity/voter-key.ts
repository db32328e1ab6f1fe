/**
 * Binds a host's Ed25519 voting key for one cluster to the host's certificate. The CA's certificate
 * is then enough to trace a vote to a node.
 */
import { createPublicKey, sign, verify, X509Certificate } from 'node:crypto';
import type { VoterKey } from '../ports/ownership/types.ts';
import { DwcpError } from '../util/errors.ts';
import type { NodeIdentity } from './authority.ts';
import { nodeIdOf } from './node-id.ts';

type VoterKeyClaim = Pick<VoterKey, 'group' | 'nodeId' | 'publicKey'>;

function encodeClaim({ group, nodeId, publicKey }: VoterKeyClaim): Uint8Array {
  return new TextEncoder().encode(['dwcp-voter-1', group, nodeId, publicKey].join('\n'));
}

export function issueVoterKey(identity: NodeIdentity, group: string, publicKey: string): VoterKey {
  const { nodeId, certificatePem, privateKeyPem } = identity;
  const claim = { group, nodeId, publicKey };
  const signature = sign('sha256', encodeClaim(claim), privateKeyPem).toString('base64');
  return { ...claim, certificatePem, signature };
}

/**
 * Throws `ERR_DWCP_IDENTITY` unless the CA signed the node's certificate and the node signed the
 * voting key.
 */
export function checkVoterKey(voterKey: VoterKey, authorityPem: string): void {
  const why = whyVoterKeyInvalid(voterKey, authorityPem);
  if (why === null) return;
  throw new DwcpError(
    'ERR_DWCP_IDENTITY',
    `cannot verify the key with which host "${voterKey.nodeId}" signs its cluster votes: ${why}`,
    {
      hint: 'All hosts of a cluster need certificates from the same CA.',
    },
  );
}

function whyVoterKeyInvalid(voterKey: VoterKey, authorityPem: string): string | null {
  try {
    const certificate = new X509Certificate(voterKey.certificatePem);
    if (!/^[0-9a-f]{64}$/.test(voterKey.publicKey)) return 'not an Ed25519 key';
    // The dates are not checked, because old signatures must stay verifiable after expiry.
    if (!certificate.verify(createPublicKey(authorityPem)))
      return 'its certificate is from another CA';
    if (nodeIdOf(certificate) !== voterKey.nodeId) return 'its certificate belongs to another node';
    const signature = Buffer.from(voterKey.signature, 'base64');
    const hasValidSignature = verify(
      'sha256',
      encodeClaim(voterKey),
      certificate.publicKey,
      signature,
    );
    return hasValidSignature ? null : 'not signed by that node';
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}
