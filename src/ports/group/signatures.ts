import type { Completion } from '../../util/errors.ts';

/** A signature to verify, with the statement and the member that supposedly signed it. */
export interface SignatureCheck {
  /** The host's 1-based index among the cluster's hosts, sorted by name. */
  readonly member: number;
  readonly statement: Uint8Array;
  readonly signature: Uint8Array;
}

/** Ed25519 signing and verification with the keys of one cluster. */
export interface Signatures {
  /** Signs with this host's key. */
  sign(statement: Uint8Array, done: Completion<Uint8Array>): void;
  /** Completes with one result per check, in the same order. */
  verify(checks: readonly SignatureCheck[], done: Completion<readonly boolean[]>): void;
}
