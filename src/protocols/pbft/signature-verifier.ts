/**
 * Verifies signatures before a message is processed, and caches the results. The same vote arrives
 * on its own, in certificates, and in every VIEW-CHANGE of a NEW-VIEW.
 */

import type { SignatureCheck } from '../../ports/group/signatures.ts';
import { areBytesEqual } from '../../util/equal-bytes.ts';
import type { Effect, MemberId } from './types.ts';

/** The size limits of one generation of the signature cache, which keeps two generations. */
const CACHE_ENTRIES_MAX = 4096;
const CACHE_BYTES_MAX = 4 << 20;

interface PendingVerification {
  readonly from: MemberId;
  readonly uncachedChecks: readonly SignatureCheck[];
  /** Called with the signatures that failed verification. */
  readonly onVerified: (forged: readonly SignatureCheck[]) => void;
}

export class SignatureVerifier {
  readonly #pendingPerSenderMax: number;
  readonly #emit: (effect: Effect) => void;
  readonly #pendingVerifications = new Map<number, PendingVerification>();
  /** The number of pending verifications per sender. */
  readonly #pendingCountBySender: number[] = [];
  #cache = new Map<number, SignatureCheck>();
  #previousCache = new Map<number, SignatureCheck>();
  #cacheBytes = 0;
  #lastVerificationId = 0;

  constructor(pendingPerSenderMax: number, emit: (effect: Effect) => void) {
    this.#pendingPerSenderMax = pendingPerSenderMax;
    this.#emit = emit;
  }

  /**
   * Verifies signatures and then calls `onVerified`, at once if all of them are cached. If the sender
   * `from` already has too many verifications pending, `onVerified` is never called.
   */
  verify(
    from: MemberId,
    checks: readonly SignatureCheck[],
    onVerified: PendingVerification['onVerified'],
  ): void {
    const uncachedChecks = checks.filter((check) => !this.isCached(check));
    if (uncachedChecks.length === 0) return onVerified(uncachedChecks);
    const count = this.#pendingCountBySender[from] ?? 0;
    if (count >= this.#pendingPerSenderMax) return;
    this.#pendingCountBySender[from] = count + 1;
    this.#lastVerificationId += 1;
    this.#pendingVerifications.set(this.#lastVerificationId, { from, uncachedChecks, onVerified });
    this.#emit({ type: 'verify', id: this.#lastVerificationId, checks: uncachedChecks });
  }

  onResults(id: number, valid: readonly boolean[]): void {
    const verification = this.#pendingVerifications.get(id);
    if (verification === undefined) return;
    this.#pendingVerifications.delete(id);
    const { from, uncachedChecks, onVerified } = verification;
    this.#pendingCountBySender[from] = (this.#pendingCountBySender[from] ?? 1) - 1;
    const forged: SignatureCheck[] = [];
    uncachedChecks.forEach((check, at) => {
      if (valid[at] === true) this.cacheVerified(check);
      else forged.push(check);
    });
    onVerified(forged);
  }

  /** Caches a signature that was verified, or that this replica made itself. */
  cacheVerified(check: SignatureCheck): void {
    this.#cache.set(cacheKeyOf(check.signature), check);
    this.#cacheBytes += check.statement.length;
    if (this.#cache.size < CACHE_ENTRIES_MAX && this.#cacheBytes < CACHE_BYTES_MAX) return;
    this.#previousCache = this.#cache;
    this.#cache = new Map();
    this.#cacheBytes = 0;
  }

  isCached({ member, statement, signature }: SignatureCheck): boolean {
    const key = cacheKeyOf(signature);
    const cachedCheck = this.#cache.get(key) ?? this.#previousCache.get(key);
    return (
      cachedCheck !== undefined &&
      cachedCheck.member === member &&
      areBytesEqual(cachedCheck.signature, signature) &&
      areBytesEqual(cachedCheck.statement, statement)
    );
  }
}

/** The cache key. A collision only costs a repeated verification. */
function cacheKeyOf(signature: Uint8Array): number {
  return ((signature[0] ?? 0) << 16) | ((signature[1] ?? 0) << 8) | (signature[2] ?? 0);
}
