/**
 * A destination QEMU normally drops the host's page cache for a disk when the VM starts, because
 * the source wrote to that disk. dwcp turns this off for a copied disk. The next destination must
 * not inherit that setting, because the disk may be shared by then.
 */
import type { CommandOption } from '../../vmm/command-line.ts';
import { nodeSettings } from './block-nodes.ts';
import { driveSettings } from './drive-names.ts';

/** The QEMU block node option that drops the host's page cache after a migration. On by default. */
export const DROP_CACHE_KEY = 'drop-cache';

export function withoutDropCacheSetting(option: CommandOption): CommandOption {
  const settings = driveSettings(option) ?? nodeSettings(option);
  if (settings === null || !option.value?.includes(DROP_CACHE_KEY)) return option;
  // The file may be any number of nodes down, as below a filter or as a backing file.
  const value = String(settings.without((key) => key.split('.').at(-1) === DROP_CACHE_KEY));
  return { ...option, value };
}
