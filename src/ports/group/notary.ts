/**
 * A host's word about itself, in a form that other hosts can pass on and cannot change.
 * A proof holds all that is needed to check it, so no host has to have met the signer.
 */
export interface Notary {
  /** The proof that this host said `text`. */
  sign(text: Uint8Array): Uint8Array;
  /** False for anything but a proof that `host` made of `text`. Never throws. */
  isSignedBy(host: string, text: Uint8Array, proof: Uint8Array): boolean;
  /** `listener` hears when this host has another certificate, under which it has to sign again. */
  onRenewed(listener: () => void): void;
}
