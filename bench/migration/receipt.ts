/** A migration counts only if dwcp has verified it, on the data path that was to be measured. */
import type { MigrationReceipt } from '../../src/api.ts';
import type { MemoryPath } from '../../src/ports/hypervisor.ts';
import { assert } from '../../src/util/assert.ts';

export function assertVerified(receipt: MigrationReceipt, dataPath: MemoryPath['dataPath']): void {
  const { memory, memoryReason, verified, differentPages, unverifiedReason, disks } = receipt;
  assert(memory === dataPath, `the migration used the planned data path: ${memoryReason}`);
  const doubt = unverifiedReason ?? `${differentPages} pages differ`;
  assert(verified === true, `the memory arrived: ${doubt}`);
  for (const disk of disks) assert(disk.verified === true, `the disk ${disk.name} arrived`);
}
