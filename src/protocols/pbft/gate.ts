/**
 * Nothing is believed before its signatures were checked. What was checked once is not checked again:
 * the same votes come alone, in certificates, and in every VIEW-CHANGE of a NEW-VIEW.
 */

import type { SignatureCheck } from '../../ports/group/signatures.ts';
import { isEqual } from '../../util/equal-bytes.ts';
import type { Effect, MemberId } from './types.ts';

/** The bounds of one generation of known signatures. The gate holds two. */
const KNOWN_MAX = 4096;
const KNOWN_BYTES_MAX = 4 << 20;

interface Question {
  readonly from: MemberId;
  readonly unknown: readonly SignatureCheck[];
  /** Gets the checks that failed. */
  readonly then: (forged: readonly SignatureCheck[]) => void;
}

export class Gate {
  readonly #perMember: number;
  readonly #emit: (effect: Effect) => void;
  readonly #waiting = new Map<number, Question>();
  /** Open questions, by the member that caused them. */
  readonly #counts: number[] = [];
  #known = new Map<number, SignatureCheck>();
  #knownBefore = new Map<number, SignatureCheck>();
  #knownBytes = 0;
  #id = 0;

  constructor(perMember: number, emit: (effect: Effect) => void) {
    this.#perMember = perMember;
    this.#emit = emit;
  }

  /** `then` is called at once when all is known. A member that floods loses what is too much. */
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

  /** The signature was checked, or this member made it. */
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

/** Two signatures with one key cost a second check, and no more. */
function keyOf(signature: Uint8Array): number {
  return ((signature[0] ?? 0) << 16) | ((signature[1] ?? 0) << 8) | (signature[2] ?? 0);
}
