/** The TLS credentials of the admin service and its client. Each new handshake uses the most recently loaded certificates. */
import { X509Certificate } from 'node:crypto';
import { createSecureContext, type SecureContextOptions } from 'node:tls';
import { ChannelCredentials, ServerCredentials } from '@grpc/grpc-js';
import type { NodeIdentity } from '../../identity/authority.ts';
import type { Credentials } from '../../identity/credentials.ts';
import { nodeIdOf } from '../../identity/node-id.ts';
import { DwcpError } from '../../util/errors.ts';

export class AdminServerCredentials extends ServerCredentials {
  constructor(credentials: Credentials) {
    super(
      { requestCert: true, rejectUnauthorized: true },
      secureContextOptionsOf(credentials.identity),
    );
    credentials.onChange(() =>
      this.updateSecureContextOptions(secureContextOptionsOf(credentials.identity)),
    );
  }

  override _equals(other: ServerCredentials): boolean {
    return this === other;
  }
}

/** Without the CRL: each call is checked against it, so that a refusal can say why. */
function secureContextOptionsOf(identity: NodeIdentity): SecureContextOptions {
  return {
    ca: identity.authorityPem,
    cert: identity.certificatePem,
    key: identity.privateKeyPem,
    minVersion: 'TLSv1.3',
  };
}

export function clientCredentials(
  identity: NodeIdentity,
  expectedNode: string | null,
): ChannelCredentials {
  const context = createSecureContext(secureContextOptionsOf(identity));
  return ChannelCredentials.createFromSecureContext(context, {
    checkServerIdentity: (_host, certificate) => {
      const name = nodeIdOf(new X509Certificate(certificate.raw));
      if (expectedNode === null || name === expectedNode) return undefined;
      return new DwcpError(
        'ERR_DWCP_IDENTITY',
        `connected to the wrong host: the agent is "${name}", not "${expectedNode}"`,
        {
          hint: 'Check that --config and --agent refer to the same host.',
        },
      );
    },
  });
}
