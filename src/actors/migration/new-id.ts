/** Names migrations, and their attempts. */
import type { Random } from '../../ports/random.ts';

export interface MigrationIds {
  readonly migrationId: string;
  /** The same id as a number, for the data plane. */
  readonly transferId: number;
}

export function newMigrationId(random: Random): MigrationIds {
  const hex = [...random.bytes(6)].map((byte) => byte.toString(16).padStart(2, '0')).join('');
  return { migrationId: hex, transferId: Number.parseInt(hex, 16) };
}

/**
 * The log accepts an id only once. A move that retries after a full destination therefore gets a
 * new id per attempt, such as `7f3a.2`. The user sees only the first id.
 */
export function attemptId(migrationId: string, attempt: number): string {
  return attempt === 1 ? migrationId : `${migrationId}.${attempt}`;
}

export function askedId(attempt: string): string {
  return attempt.split('.', 1)[0] ?? attempt;
}
