/** Keeps a drive that `drive_add` made in write-through mode, on which its guest may rely. */
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import type { QmpBlockInfo } from './blocks.ts';
import { isNamedInOptions } from './running-vm.ts';

/** The drives of the `configured` options have their mode already, and QEMU migrates a guest's change. */
export function withWriteCache(
  options: readonly CommandOption[],
  configured: readonly CommandOption[],
  blocks: readonly QmpBlockInfo[],
): readonly CommandOption[] {
  return options.map((option) => {
    const settings = OptionSettings.read(option.value ?? '', 'file');
    const id = option.name === 'drive' ? settings.get('id') : null;
    if (id === null || isNamedInOptions(id, configured)) return option;
    if (blocks.find(({ device }) => device === id)?.inserted?.cache.writeback !== false)
      return option;
    return { ...option, value: String(settings.with({ 'cache.writeback': 'off' })) };
  });
}
