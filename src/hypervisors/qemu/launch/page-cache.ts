/**
 * A destination QEMU drops the host's page cache of a disk when the VM starts, because the source wrote to the disk.
 * That is turned off for a copied disk. The next destination must not inherit the setting: the disk may be shared by then.
 */
import type { CommandOption } from '../command-line.ts';
import { nodeSettings } from './block-nodes.ts';
import { driveSettings } from './drive-names.ts';

/** QEMU's switch on a node of a file or device. The default is on. */
export const DROP_CACHE = 'drop-cache';

export function droppingCache(option: CommandOption): CommandOption {
  const settings = driveSettings(option) ?? nodeSettings(option);
  const keys = [DROP_CACHE, `file.${DROP_CACHE}`];
  if (settings === null || keys.every((key) => settings.get(key) === null)) return option;
  return { ...option, value: String(settings.without((key) => keys.includes(key))) };
}
