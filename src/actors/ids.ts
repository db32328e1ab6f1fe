/** Generates the ids and digest keys of migrations, and the ids of their attempts. */
import { DIGEST_KEY_BYTES } from '../ports/memory.ts';
import type { Random } from '../ports/random.ts';

export interface MigrationAndTransferIds {
  readonly migrationId: string;
  /** `migrationId` as a number, which identifies the migration in the native transfer code. */
  readonly transferId: number;
}

export function newMigrationIds(random: Random): MigrationAndTransferIds {
  return idsOfMigration(randomHex(random, 6));
}

export function idsOfMigration(migrationId: string): MigrationAndTransferIds {
  return { migrationId, transferId: Number.parseInt(migrationId, 16) };
}

export function isMigrationId(text: string): boolean {
  return /^[0-9a-f]{12}$/.test(text);
}

/** A new key for each migration keeps a guest from crafting pages with colliding digests. */
export function newDigestKey(random: Random): string {
  return randomHex(random, DIGEST_KEY_BYTES);
}

export function randomHex(random: Random, byteCount: number): string {
  return [...random.bytes(byteCount)].map((byte) => byte.toString(16).padStart(2, '0')).join('');
}

/**
 * The log accepts each id only once, so a migration that is retried because its destination was
 * busy gets a new id per attempt, such as `7f3a.2`. The user sees only the first id.
 */
export function attemptId(migrationId: string, attempt: number): string {
  return attempt === 1 ? migrationId : `${migrationId}.${attempt}`;
}

export function migrationIdOfAttempt(attempt: string): string {
  return attempt.split('.', 1)[0] ?? attempt;
}
