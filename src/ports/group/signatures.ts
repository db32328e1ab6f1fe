import type { Completion } from '../../util/errors.ts';

/** Somebody's claim that a member signed something. */
export interface SignatureCheck {
  /** A host's place among the group's hosts, by name, from 1 on. */
  readonly member: number;
  readonly statement: Uint8Array;
  readonly signature: Uint8Array;
}

/** A host's voting key under its certificate; see `identity/voter-card.ts`. */
export interface VoterCard {
  readonly group: string;
  readonly nodeId: string;
  /** Ed25519, raw, in hex. */
  readonly publicKey: string;
  readonly certificatePem: string;
  /** The signature by the certificate's key, in base64. */
  readonly signature: string;
}

/** Ed25519 with the keys of one group. */
export interface Signatures {
  /** Signs with this host's key. */
  sign(statement: Uint8Array, done: Completion<Uint8Array>): void;
  /** One answer for each check, in their order. */
  verify(checks: readonly SignatureCheck[], done: Completion<readonly boolean[]>): void;
}
