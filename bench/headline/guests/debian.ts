/** A stock Debian guest (`scripts/guests/debian.mjs`) as a domain. */
import { join } from 'node:path';
import { runScript } from '../../../src/lab/linux-guest.ts';
import { assert } from '../../../src/util/assert.ts';
import { debianDisk, diskElement, imagePath, type Layout, sharedBase } from './debian-disks.ts';
import type { DebianGuest, DebianImage } from './debian-roles.ts';
import { debianObserver, GuestShell } from './debian-shell.ts';
import { linuxDomain } from './linux-domain.ts';
import { type Guest, saveOnce } from './saved-guest.ts';

const COMMAND_LINE = 'root=/dev/vda rw loglevel=1 systemd.show_status=0';
/** TCG emulates newer vector instructions so slowly that a guest with them could not be busy. */
const NEHALEM = `<cpu mode='custom' check='none'><model>Nehalem</model></cpu>`;
const CPUS: Readonly<Record<DebianImage, string>> = {
  server: `<cpu mode='maximum'/>`,
  services: NEHALEM,
  archive: NEHALEM,
};
const UNITS_BEFORE_SAVE = 100;

export function debianGuest(guest: DebianGuest): Guest {
  const { role, layout } = guest;
  const { name, memoryBytes } = role;
  return async (site, onNote) => {
    const { kernel, initrd, disk } = JSON.parse(await runScript('guests/debian.mjs', role.image));
    const base = await sharedBase(disk);
    const machine = { name, memoryBytes, kernel, initrd, commandLine: COMMAND_LINE };
    const xmlWith = (kind: Layout): string =>
      linuxDomain({ ...machine, more: CPUS[role.image], devices: diskElement(name, kind) });
    // Guests that differ only in their layout share one saved state.
    const image = imagePath(name, 'overlay');
    const fill = async (boot: () => Promise<unknown>): Promise<void> => {
      await site.source.run('qemu-img', 'create', '-f', 'qcow2', '-F', 'raw', '-b', base, image);
      await boot();
      const shell = new GuestShell(site, name);
      try {
        await shell.ready();
        await shell.run(role.start);
        await shell.works(UNITS_BEFORE_SAVE);
        assert(shell.fault === null, `the guest ${name} works: ${shell.fault}`);
      } finally {
        shell.close();
      }
    };
    const recipe = { name, xml: xmlWith('overlay'), ingredients: [disk, role.start], image, fill };
    const directory = await saveOnce(site, recipe, onNote);
    return {
      name,
      memoryBytes,
      xml: xmlWith(layout),
      directory,
      dataPath: 'stream',
      disk: debianDisk(site.source, { name, layout, base, saved: join(directory, 'disk') }),
      createObserver: () => debianObserver(site, guest),
    };
  };
}
