/** The VM of `bench disk-migration`, and the measurement of its migrations on the source host. */
import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { rawDiskArguments } from '../../src/lab/demo-disk.ts';
import type { LinuxGuestCommandLine } from '../../src/lab/linux-guest.ts';
import type { Wan } from '../../src/lab/wan/wan.ts';
import { assert } from '../../src/util/assert.ts';
import type { WriteSpan, WriteWatch } from './write-watch.ts';

export type Arm = 'ours' | 'libvirt' | 'tuned';

export interface DiskPlan extends Pick<Wan, 'addresses' | 'enter'> {
  readonly arm: Arm;
  /** Both hosts see the image, so only memory moves. */
  readonly isShared: boolean;
  readonly guest: LinuxGuestCommandLine;
  /** A directory that only this run uses. The file `image` is also private to the run. */
  readonly directory: string;
  readonly image: string;
  /** The time that the guest needs to read back every block that it writes. */
  readonly checkMs: number;
}

export interface DiskMigration {
  readonly totalMs: number;
  /** The longest gap on the guest's serial port. */
  readonly downtimeMs: number;
  /** IP packets in both directions, as the source's kernel counts them. */
  readonly wireBytes: number;
  /** The longest gap between two of the guest's writes while the guest runs. */
  readonly writeGapMs: number;
  /** The guest writes in sequence: waiting for the link would leave one write per round trip. */
  readonly writesPerSec: number;
}

export const MAX_DOWNTIME_MS = 300;

export function argumentsWith({ guest }: DiskPlan, filename: string): readonly string[] {
  return [...guest.args, ...rawDiskArguments(filename)];
}

export async function measure(
  { checkMs }: DiskPlan,
  watch: WriteWatch,
  migrate: () => Promise<void>,
): Promise<DiskMigration> {
  await watch.ready();
  watch.reset();
  const firstSpan = watch.spans.length;
  const [bytesBefore, startedMs] = [linkBytes(), performance.now()];
  await migrate();
  const [wireBytes, totalMs] = [linkBytes() - bytesBefore, performance.now() - startedMs];
  const { operations } = watch.report();
  // Include the span that is still open, because it may contain the switchover.
  const endSpan = watch.spans.length + 1;
  await delay(checkMs);
  const after = watch.report();
  assert(after.invariantHeld, `the guest finds its memory and its disk: ${watch.fault}`);
  assert(after.operations > operations, 'the guest works after its move');
  const writing = writeStatsOf(watch.spans.slice(firstSpan, endSpan));
  return { totalMs, wireBytes, downtimeMs: after.longestGapMs, ...writing };
}

function writeStatsOf(
  spans: readonly WriteSpan[],
): Pick<DiskMigration, 'writeGapMs' | 'writesPerSec'> {
  assert(spans.length > 0, 'the guest writes during its move');
  const sum = (key: keyof WriteSpan): number => spans.reduce((all, span) => all + span[key], 0);
  return {
    writeGapMs: spans.reduce((most, { longestGapMs }) => Math.max(most, longestGapMs), 0),
    writesPerSec: (1000 * sum('writes')) / sum('tookMs'),
  };
}

/**
 * The bytes sent and received on the lab link, which is the namespace's only device besides
 * loopback.
 */
function linkBytes(): number {
  const rows = readFileSync('/proc/self/net/dev', 'utf8').trim().split('\n').slice(2);
  const devices = rows.map((row) => row.trim().split(/[:\s]+/)).filter(([name]) => name !== 'lo');
  return devices.reduce((sum, fields) => sum + Number(fields[1]) + Number(fields[9]), 0);
}
