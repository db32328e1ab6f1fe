/** The one outcome that no fault excuses: a VM whose pages differ between source and destination. */
import assert from 'node:assert/strict';
import { mismatchErrorOf } from '../../src/actors/migration/comparison.ts';
import type { MigrationReceipt } from '../../src/api.ts';
import { DwcpError } from '../../src/util/errors.ts';

/** What differed, before the switchover or after it; null when nothing did. `ending` is a receipt or an error. */
export function differenceOfEnding(ending: MigrationReceipt | Error): string | null {
  if (!(ending instanceof Error)) return mismatchErrorOf(ending)?.message ?? null;
  const isDifference = ending instanceof DwcpError && ending.code === 'ERR_DWCP_VERIFY_FAILED';
  return isDifference ? ending.message : null;
}

export function assertNoDifference(ending: MigrationReceipt | Error): void {
  assert.equal(differenceOfEnding(ending), null);
}
