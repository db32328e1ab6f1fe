/**
 * Implements `HostSigner` by signing with the private key of the host's certificate. A proof is the
 * certificate's length (2 bytes), the certificate in DER, and then the signature.
 *
 * Expiry and revocation are not checked. A revoked host cannot connect anyway, and its last signed
 * statement must stay verifiable, because the gossip that declares it dead refers to that
 * statement.
 */
import { createPrivateKey, type KeyObject, sign, verify, X509Certificate } from 'node:crypto';
import type { HostSigner } from '../ports/group/host-signer.ts';
import type { Credentials } from './credentials.ts';
import { nodeIdOf } from './node-id.ts';

const LENGTH_PREFIX_BYTES = 2;
const CACHED_KEYS_MAX = 16_384;
const PEM_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

export class CertificateHostSigner implements HostSigner {
  readonly #credentials: Credentials;
  /**
   * Caches verified certificates by host, because verifying one costs several times as much as
   * verifying a signature.
   */
  readonly #verifiedKeyByHost = new Map<
    string,
    { readonly der: Buffer; readonly key: KeyObject }
  >();
  #authorityKeys: readonly KeyObject[] | null = null;
  #ownKey: { readonly raw: Buffer; readonly key: KeyObject } | null = null;

  constructor(credentials: Credentials) {
    this.#credentials = credentials;
    credentials.onChange(() => {
      this.#verifiedKeyByHost.clear();
      this.#authorityKeys = null;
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
    const length = Buffer.alloc(LENGTH_PREFIX_BYTES);
    length.writeUInt16BE(raw.length);
    return Buffer.concat([length, raw, sign(hashAlgorithmFor(key), text, key)]);
  }

  isSignedBy(host: string, text: Uint8Array, proof: Uint8Array): boolean {
    try {
      const certificateEnd =
        LENGTH_PREFIX_BYTES + Buffer.from(proof.subarray(0, LENGTH_PREFIX_BYTES)).readUInt16BE();
      const key = this.#verifiedPublicKeyOf(
        host,
        proof.subarray(LENGTH_PREFIX_BYTES, certificateEnd),
      );
      return (
        key !== null && verify(hashAlgorithmFor(key), text, key, proof.subarray(certificateEnd))
      );
    } catch {
      return false;
    }
  }

  onRenewed(listener: () => void): void {
    let previousPem = this.#credentials.identity.certificatePem;
    this.#credentials.onChange(() => {
      const { certificatePem } = this.#credentials.identity;
      if (certificatePem !== previousPem) listener();
      previousPem = certificatePem;
    });
  }

  #verifiedPublicKeyOf(host: string, der: Uint8Array): KeyObject | null {
    const cachedKey = this.#verifiedKeyByHost.get(host);
    if (cachedKey?.der.equals(der) === true) return cachedKey.key;
    const certificate = new X509Certificate(der);
    this.#authorityKeys ??= parsePublicKeys(this.#credentials.identity.authorityPem);
    const isSignedByOurCa = this.#authorityKeys.some((authority) => certificate.verify(authority));
    if (!isSignedByOurCa || nodeIdOf(certificate) !== host) return null;
    if (this.#verifiedKeyByHost.size >= CACHED_KEYS_MAX) this.#verifiedKeyByHost.clear();
    this.#verifiedKeyByHost.set(host, { der: certificate.raw, key: certificate.publicKey });
    return certificate.publicKey;
  }
}

/** The public keys of all certificates in a CA file, which holds two while the CA is rotated. */
function parsePublicKeys(pem: string): readonly KeyObject[] {
  return (pem.match(PEM_CERTIFICATE) ?? []).map((each) => new X509Certificate(each).publicKey);
}

/** The hash algorithm to sign with. Null for EdDSA keys, whose hash is built in. */
function hashAlgorithmFor({ asymmetricKeyType }: KeyObject): string | null {
  return asymmetricKeyType === 'ed25519' || asymmetricKeyType === 'ed448' ? null : 'sha256';
}
