/**
 * Writes that bypass QEMU and preserve their page's CRC. Each happens after its page was sent and
 * before the bandwidth limit is lifted, so no round sees it.
 */
import assert from 'node:assert/strict';
import { closeSync, openSync } from 'node:fs';
import type { MigrateOptions, MigrationReceipt } from '../../../src/api.ts';
import { sharedFiles } from '../../../src/hypervisors/vmm/memory.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { fc } from '../../util/fast-check.ts';
import { changeInFile, hiddenChanges } from '../../util/same-crc.ts';
import { until } from '../../util/until.ts';
import type { Hosts } from './hosts.ts';

export const MIB: number = 2 ** 20;
/** The random filler data ("noise") begins here. The guest never touches it. */
export const FIRST_NOISE_PAGE: number = (16 * MIB) / PAGE_BYTES;
/**
 * More than a disk, the guest's own memory and the chunks in flight together. Sending the rest of
 * the noise takes half a minute.
 */
const EARLY_BYTES = 2 * MIB;
const SLOW_BYTES_PER_SEC = 500_000;

export function damage(path: string, page: number): void {
  const fd = openSync(path, 'r+');
  for (const change of fc.sample(hiddenChanges, 1)) changeInFile(fd, page, change);
  closeSync(fd);
}

export function ramFileOf(pid: number | undefined): string {
  return sharedFiles(pid ?? 0)[0]?.path ?? assert.fail('no RAM file');
}

export async function damageSource({ a }: Hosts): Promise<void> {
  damage(ramFileOf((await a.guests())[0]?.pid), FIRST_NOISE_PAGE);
}

/**
 * Runs `meanwhile` once a disk and the first pages of the noise have been sent, but most of the
 * noise has not.
 */
export async function disturbed<T>(
  hosts: Hosts,
  migrate: () => Promise<T>,
  meanwhile: (hosts: Hosts) => Promise<void> | void,
): Promise<T> {
  const { a } = hosts;
  await a.setMaxBandwidth('b', SLOW_BYTES_PER_SEC);
  const ending = migrate();
  ending.catch(() => {});
  await until(async () => {
    const running = (await a.migrations()).find(({ phase }) => phase === 'precopy');
    return (running?.wireBytes ?? 0) >= EARLY_BYTES;
  }, 'the first pages arrive');
  await meanwhile(hosts);
  await a.setMaxBandwidth('b', 0);
  return ending;
}

export function migration(
  { a }: Hosts,
  options: Partial<MigrateOptions>,
): () => Promise<MigrationReceipt> {
  return () => a.migrate('vm', { to: 'b', maxDowntimeMs: 5_000, ...options }, () => {});
}
