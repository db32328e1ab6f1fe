/**
 * Implements `Notary` by signing with the private key of the host's certificate. A proof is the
 * certificate's length (2 bytes), the certificate in DER, and then the signature.
 *
 * Expiry and revocation are not checked. A revoked host cannot connect anyway, and its last signed
 * statement must stay verifiable, because the gossip that declares it dead refers to that
 * statement.
 */
import { createPrivateKey, type KeyObject, sign, verify, X509Certificate } from 'node:crypto';
import type { Notary } from '../ports/group/notary.ts';
import type { Credentials } from './credentials.ts';
import { nodeIdOf } from './node-id.ts';

const LENGTH_BYTES = 2;
const KEYS_MAX = 16_384;
const PEM_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

export class CertificateNotary implements Notary {
  readonly #credentials: Credentials;
  /**
   * Caches verified certificates by host, because verifying one costs several times as much as
   * verifying a signature.
   */
  readonly #keys = new Map<string, { readonly der: Buffer; readonly key: KeyObject }>();
  #authorities: readonly KeyObject[] | null = null;
  #ownKey: { readonly raw: Buffer; readonly key: KeyObject } | null = null;

  constructor(credentials: Credentials) {
    this.#credentials = credentials;
    credentials.onChange(() => {
      this.#keys.clear();
      this.#authorities = null;
      this.#ownKey = null;
    });
  }

  sign(text: Uint8Array): Uint8Array {
    const { certificatePem, privateKeyPem } = this.#credentials.identity;
    this.#ownKey ??= {
      raw: new X509Certificate(certificatePem).raw,
      key: createPrivateKey(privateKeyPem),
    };
    const { raw, key } = this.#ownKey;
    const length = Buffer.alloc(LENGTH_BYTES);
    length.writeUInt16BE(raw.length);
    return Buffer.concat([length, raw, sign(digestFor(key), text, key)]);
  }

  isSignedBy(host: string, text: Uint8Array, proof: Uint8Array): boolean {
    try {
      const end = LENGTH_BYTES + Buffer.from(proof.subarray(0, LENGTH_BYTES)).readUInt16BE();
      const key = this.#keyOf(host, proof.subarray(LENGTH_BYTES, end));
      return key !== null && verify(digestFor(key), text, key, proof.subarray(end));
    } catch {
      return false;
    }
  }

  onRenewed(listener: () => void): void {
    let before = this.#credentials.identity.certificatePem;
    this.#credentials.onChange(() => {
      const { certificatePem } = this.#credentials.identity;
      if (certificatePem !== before) listener();
      before = certificatePem;
    });
  }

  #keyOf(host: string, der: Uint8Array): KeyObject | null {
    const cachedKey = this.#keys.get(host);
    if (cachedKey?.der.equals(der) === true) return cachedKey.key;
    const certificate = new X509Certificate(der);
    this.#authorities ??= parsePublicKeys(this.#credentials.identity.authorityPem);
    const isOurs = this.#authorities.some((authority) => certificate.verify(authority));
    if (!isOurs || nodeIdOf(certificate) !== host) return null;
    if (this.#keys.size >= KEYS_MAX) this.#keys.clear();
    this.#keys.set(host, { der: certificate.raw, key: certificate.publicKey });
    return certificate.publicKey;
  }
}

/** The public keys of all certificates in a CA file, which holds two while the CA is rotated. */
function parsePublicKeys(pem: string): readonly KeyObject[] {
  return (pem.match(PEM_CERTIFICATE) ?? []).map((each) => new X509Certificate(each).publicKey);
}

/** The hash algorithm to sign with. Null for EdDSA keys, whose hash is built in. */
function digestFor({ asymmetricKeyType }: KeyObject): string | null {
  return asymmetricKeyType === 'ed25519' || asymmetricKeyType === 'ed448' ? null : 'sha256';
}
