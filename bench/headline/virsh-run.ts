/** One `virsh migrate --live` for each guest, all at once and to one host. */
import { setTimeout as delay } from 'node:timers/promises';
import { DwcpError } from '../../src/util/errors.ts';
import type { SavedGuest } from './guests/saved-guest.ts';
import { measure } from './measurement.ts';
import type { Site } from './site.ts';
import { observe, type Run, type Stage, withGuests } from './stage.ts';
import type { Command } from './stopwatch.ts';
import type { Tuning } from './tunings.ts';

const MIB = 2 ** 20;

/** Resolves with null if the migrations take longer than `withinMs`. */
export async function runVirsh(
  stage: Stage,
  tuning: Tuning,
  withinMs: number,
): Promise<Run | null> {
  const { site, guests } = stage;
  const destinations = [site.destination];
  const names = guests.map(({ name }) => name);
  const commands = guests.map((guest) => commandOf(stage, guest, tuning));
  await site.setCongestion(tuning.congestion);
  const observed = await site.withoutHook(() =>
    withGuests(stage, async () => {
      for (const guest of guests) await prepare(site, guest, tuning);
      return await observe(stage, destinations, () =>
        Promise.race([
          measure(site, destinations, names, commands),
          delay(withinMs, null, { ref: false }),
        ]),
      );
    }),
  );
  if (observed === null) return null;
  const { fault, ...run } = observed;
  if (fault === null) return { ...run, receipts: [] };
  throw new DwcpError('ERR_DWCP_GUEST_FAILED', `QEMU damaged the guest: ${fault}`);
}

/** What an administrator does before the command. It is not timed. */
async function prepare(site: Site, { name, disk }: SavedGuest, tuning: Tuning): Promise<void> {
  if (tuning.parameters !== undefined) {
    const command = { execute: 'migrate-set-parameters', arguments: tuning.parameters };
    await site.source.virsh('qemu-monitor-command', name, JSON.stringify(command));
  }
  if (!disk?.isLocal) return;
  const backing = disk.base === undefined ? [] : ['-F', 'raw', '-b', disk.base];
  const image = [disk.image, `${disk.sizeBytes}`];
  await site.destination.run('qemu-img', 'create', '-f', 'qcow2', ...backing, ...image);
}

function commandOf(stage: Stage, guest: SavedGuest, tuning: Tuning): Command {
  const { address, uri } = stage.site.destination;
  return [
    ...['virsh', 'migrate', '--live', '--persistent', '--undefinesource'],
    ...tuning.flags,
    ...switchoverFlags(stage, tuning),
    ...diskFlags(guest),
    ...['--migrateuri', `tcp://${address}`, guest.name, uri],
  ];
}

/** QEMU's manual advises telling it the rate of the link. */
function switchoverFlags({ link, guests }: Stage, { switchoverGain = 0 }: Tuning): string[] {
  const mibPerSec = Math.ceil(((link.bitsPerSec / 8 / guests.length) * switchoverGain) / MIB);
  return mibPerSec === 0 ? [] : ['--available-switchover-bandwidth', `${mibPerSec}`];
}

/** The mirror sends neither zeros nor what an overlay's base holds. */
function diskFlags({ disk }: SavedGuest): string[] {
  if (!disk?.isLocal) return [];
  const copy = disk.base === undefined ? '--copy-storage-all' : '--copy-storage-inc';
  return [copy, '--migrate-disks-detect-zeroes', 'vda'];
}
