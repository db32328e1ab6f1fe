/**
 * Verifies signatures before a message is processed, and caches the results. The same vote arrives
 * on its own, in certificates, and in every VIEW-CHANGE of a NEW-VIEW.
 */

import type { SignatureCheck } from '../../ports/group/signatures.ts';
import { isEqual } from '../../util/equal-bytes.ts';
import type { Effect, MemberId } from './types.ts';

/** The size limits of one generation of the signature cache, which keeps two generations. */
const KNOWN_MAX = 4096;
const KNOWN_BYTES_MAX = 4 << 20;

interface Question {
  readonly from: MemberId;
  readonly unknown: readonly SignatureCheck[];
  /** Called with the signatures that failed verification. */
  readonly then: (forged: readonly SignatureCheck[]) => void;
}

export class Gate {
  readonly #perMember: number;
  readonly #emit: (effect: Effect) => void;
  readonly #waiting = new Map<number, Question>();
  /** The number of pending verifications per sender. */
  readonly #counts: number[] = [];
  #known = new Map<number, SignatureCheck>();
  #knownBefore = new Map<number, SignatureCheck>();
  #knownBytes = 0;
  #id = 0;

  constructor(perMember: number, emit: (effect: Effect) => void) {
    this.#perMember = perMember;
    this.#emit = emit;
  }

  /**
   * Verifies signatures and then calls `then`, at once if all of them are cached. If the sender
   * `from` already has too many verifications pending, `then` is never called.
   */
  ask(from: MemberId, checks: readonly SignatureCheck[], then: Question['then']): void {
    const unknown = checks.filter((check) => !this.isKnown(check));
    if (unknown.length === 0) return then(unknown);
    const count = this.#counts[from] ?? 0;
    if (count >= this.#perMember) return;
    this.#counts[from] = count + 1;
    this.#id += 1;
    this.#waiting.set(this.#id, { from, unknown, then });
    this.#emit({ type: 'verify', id: this.#id, checks: unknown });
  }

  answered(id: number, valid: readonly boolean[]): void {
    const question = this.#waiting.get(id);
    if (question === undefined) return;
    this.#waiting.delete(id);
    const { from, unknown, then } = question;
    this.#counts[from] = (this.#counts[from] ?? 1) - 1;
    const forged: SignatureCheck[] = [];
    unknown.forEach((check, at) => {
      if (valid[at] === true) this.remember(check);
      else forged.push(check);
    });
    then(forged);
  }

  /** Caches a signature that was verified, or that this replica made itself. */
  remember(check: SignatureCheck): void {
    this.#known.set(keyOf(check.signature), check);
    this.#knownBytes += check.statement.length;
    if (this.#known.size < KNOWN_MAX && this.#knownBytes < KNOWN_BYTES_MAX) return;
    this.#knownBefore = this.#known;
    this.#known = new Map();
    this.#knownBytes = 0;
  }

  isKnown({ member, statement, signature }: SignatureCheck): boolean {
    const key = keyOf(signature);
    const known = this.#known.get(key) ?? this.#knownBefore.get(key);
    return (
      known !== undefined &&
      known.member === member &&
      isEqual(known.signature, signature) &&
      isEqual(known.statement, statement)
    );
  }
}

/** The cache key. A collision only costs a repeated verification. */
function keyOf(signature: Uint8Array): number {
  return ((signature[0] ?? 0) << 16) | ((signature[1] ?? 0) << 8) | (signature[2] ?? 0);
}
