/**
 * Signs a host's statements about itself, so that other hosts can forward them but not alter them.
 * A proof contains everything needed to verify it, so the verifier need not know the signer.
 */
export interface HostSigner {
  /** Signs `text` as this host, and returns the proof. */
  sign(text: Uint8Array): Uint8Array;
  /** Whether `proof` is a valid signature of `text` by `host`. Never throws. */
  isSignedBy(host: string, text: Uint8Array, proof: Uint8Array): boolean;
  /**
   * Calls `listener` when this host's certificate is replaced, after which statements must be
   * signed again.
   */
  onRenewed(listener: () => void): void;
}
