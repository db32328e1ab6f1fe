/** Command-line options for memory that was hot-plugged into a VM. */

import { nullIfQemuRefused } from '../../../protocols/vmm/machine.ts';
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import type { QmpClient } from '../../vmm/qmp.ts';

/**
 * The memory backend properties that are copied to the destination. `host-nodes` and `policy` are
 * omitted, because NUMA placement is specific to a host.
 */
const COPIED_BACKEND_PROPERTIES = [
  ...['size', 'share', 'merge', 'dump', 'prealloc', 'reserve'],
  ...['mem-path', 'align', 'discard-data', 'hugetlb', 'hugetlbsize', 'seal'],
  // Affects the RAM block's name, which must match on both QEMUs.
  'x-use-canonical-path-for-ramblock-id',
];

export async function memoryBackendOption(
  qmp: QmpClient,
  id: string,
  type: string,
): Promise<CommandOption> {
  const path = `/objects/${id}`;
  // Each backend type has only some of these properties.
  const propertyQueries = COPIED_BACKEND_PROPERTIES.map((property) =>
    qmp.ask('qom-get', { path, property }).catch(nullIfQemuRefused),
  );
  const values = await Promise.all(propertyQueries);
  const propertyEntries = COPIED_BACKEND_PROPERTIES.map(
    (name, index) => [name, optionValueOf(values[index])] as const,
  );
  const settings = Object.fromEntries(propertyEntries.filter(([, value]) => value !== null));
  // QEMU accepts `hugetlbsize` only with `hugetlb=on`.
  if (settings['hugetlb'] !== 'on') delete settings['hugetlbsize'];
  const value = OptionSettings.of({ 'qom-type': type, id, ...settings }, false);
  return { name: 'object', value: String(value) };
}

function optionValueOf(value: unknown): string | null {
  if (typeof value === 'boolean') return value ? 'on' : 'off';
  return typeof value === 'number' || (typeof value === 'string' && value !== '')
    ? String(value)
    : null;
}
