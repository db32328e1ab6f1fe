/** The TLS credentials of the admin service. Each new handshake uses the most recently loaded certificates. */
import type { SecureContextOptions } from 'node:tls';
import { ServerCredentials } from '@grpc/grpc-js';
import type { Credentials } from '../identity/credentials.ts';

export class AdminTls extends ServerCredentials {
  constructor(credentials: Credentials) {
    super({ requestCert: true, rejectUnauthorized: true }, contextOf(credentials));
    credentials.onChange(() => this.updateSecureContextOptions(contextOf(credentials)));
  }

  override _equals(other: ServerCredentials): boolean {
    return this === other;
  }
}

/** Without the CRL: each call is checked against it, so that a refusal can say why. */
function contextOf({ identity }: Credentials): SecureContextOptions {
  return {
    ca: identity.authorityPem,
    cert: identity.certificatePem,
    key: identity.privateKeyPem,
    minVersion: 'TLSv1.3',
  };
}
