/**
 * With `free-page-hint=on`, QEMU leaves the pages that the guest calls free out of its stream.
 * Nothing says which they were, so verification would take them for damage. The rescan sends them.
 */
import type { RamRescan } from '../../../ports/vmm/ram.ts';
import { listOf } from '../../../protocols/vmm/answers.ts';
import { nullIfQemuRefused } from '../../../protocols/vmm/machine.ts';
import { DwcpError } from '../../../util/errors.ts';
import { canAccessProcessMemory } from '../digests/ram-digests.ts';
import { PERIPHERAL_CONTAINERS } from '../inventory.ts';
import type { QmpClient } from '../qmp.ts';
import { locateBackends } from './ram-blocks.ts';

export async function hasFreePageHints(qmp: QmpClient): Promise<boolean> {
  for (const container of PERIPHERAL_CONTAINERS) {
    for (const { name, type } of listOf(await qmp.ask('qom-list', { path: container }))) {
      if (!String(type).includes('virtio-balloon')) continue;
      const query = { path: `${container}/${name}`, property: 'free-page-hint' };
      if ((await qmp.ask('qom-get', query).catch(nullIfQemuRefused)) === true) return true;
    }
  }
  return false;
}

/** Extends `rescan` to all of the guest's RAM, if the guest may give hints. */
export async function withHintedRam(
  rescan: RamRescan | undefined,
  qmp: QmpClient,
  pid: number,
): Promise<RamRescan | undefined> {
  if (rescan?.missesGuestWrites || !(await hasFreePageHints(qmp))) return rescan;
  if (!canAccessProcessMemory(pid)) {
    const what = `a VM with free-page-hint=on can be verified only by an agent that may trace its QEMU (process ${pid})`;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: 'Run the agent as root or with CAP_SYS_PTRACE, or migrate with --verify off.',
    });
  }
  const ram = await locateBackends(qmp, listOf(await qmp.ask('query-memdev')));
  return { pid, blocks: [...ram, ...(rescan?.blocks ?? [])], missesGuestWrites: false };
}
