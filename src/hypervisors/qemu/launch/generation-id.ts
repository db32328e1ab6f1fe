/**
 * Preserves the VM generation id. A `vmgenid` device generates a new id at each start, which would
 * tell the guest that it was cloned or restored.
 */
import type { LiveVmDefinition } from '../../../ports/vmm/definition.ts';
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import type { QmpClient } from '../../vmm/qmp.ts';

const VMGENID_DRIVER = 'vmgenid';

/** Adds the VM's current generation id to its `vmgenid` option. */
export async function withGenerationId(
  qmp: QmpClient,
  options: readonly CommandOption[],
  vm: LiveVmDefinition,
): Promise<readonly CommandOption[]> {
  if (!vm.devices.some(({ type }) => type === VMGENID_DRIVER)) return options;
  const { guid } = await qmp.ask<{ readonly guid: string }>('query-vm-generation-id');
  return options.map((option) => {
    const settings = OptionSettings.read(option.value ?? '', 'driver');
    if (option.name !== 'device' || settings.get('driver') !== VMGENID_DRIVER) return option;
    return { ...option, value: String(settings.with({ guid })) };
  });
}
