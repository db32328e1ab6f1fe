/** Finds the RAM blocks of a VM's memory backends in its QEMU process. */
import type { RamBlock } from '../../../ports/vmm/ram.ts';
import { fieldsOf, listOf, numberOrNull } from '../../../protocols/vmm/answers.ts';
import { nullIfQemuRefused } from '../../../protocols/vmm/machine.ts';
import { totalBytesOf } from '../../../protocols/vmm/memory-blocks.ts';
import { acceleratorOf } from '../accelerator.ts';
import { canAccessProcessMemory, type QemuRamLocation } from '../digests/ram-digests.ts';
import type { QmpClient } from '../qmp.ts';

/** Under emulation, earlier releases miss a write to a page that is still in a vCPU's TLB. */
export const TCG_QEMU_MAJOR_MIN = 9;

/** A line of `info mtree -f`: the first guest address, the region's name, and the offset in it. */
const MTREE_RAM_LINE = /^ *(\w+)-\w+ \(prio -?\d+, ram\): (\S+)(?: @(\w+))?/gm;
/** The end of the answer to `gpa2hva`: the region's name, and the address in QEMU. */
const GPA2HVA_REPLY = /\((\S+)\) is (0x[0-9a-f]+)/;

/**
 * The blocks of the VM's base memory and of its DIMMs. Empty if the VM has only one memory backend,
 * if its base memory is not found, or if dwcp may not read it.
 */
export async function findMemoryBlocks(
  qmp: QmpClient,
  { pid, memoryBytes }: Pick<QemuRamLocation, 'pid' | 'memoryBytes'>,
): Promise<readonly RamBlock[]> {
  const backends = listOf(await qmp.ask('query-memdev'));
  if (backends.length < 2 || !canAccessProcessMemory(pid)) return [];
  const devices = listOf(await qmp.ask('query-memory-devices'));
  const deviceTypes = new Map(devices.map(({ type, data }) => [fieldsOf(data)['memdev'], type]));
  const blocksOf = (deviceType: string | undefined): Promise<readonly RamBlock[]> =>
    locateBackends(
      qmp,
      backends.filter(({ id }) => deviceTypes.get(`/objects/${id}`) === deviceType),
    );
  const base = await blocksOf(undefined);
  return totalBytesOf(base) === memoryBytes ? [...base, ...(await blocksOf('dimm'))] : [];
}

/** The blocks in which QEMU may miss writes while it migrates. Empty if dwcp may not read them. */
export async function findPoorlyTrackedBlocks(
  qmp: QmpClient,
  pid: number,
): Promise<readonly RamBlock[]> {
  const [{ qemu }, backends] = await Promise.all([
    qmp.ask<{ readonly qemu: { readonly major: number } }>('query-version'),
    qmp.ask('query-memdev').then(listOf),
  ]);
  // Later releases reset the TLB only for their first RAM block, so they still miss writes to
  // further NUMA nodes and to memory modules.
  const tracksEmulatedWrites = qemu.major >= TCG_QEMU_MAJOR_MIN && backends.length <= 1;
  if (tracksEmulatedWrites || (await acceleratorOf(qmp)) !== 'tcg') return [];
  if (!canAccessProcessMemory(pid)) return [];
  return await locateBackends(qmp, backends);
}

/** Leaves out a backend that is not in the guest's address space. */
async function locateBackends(
  qmp: QmpClient,
  backends: ReturnType<typeof listOf>,
): Promise<readonly RamBlock[]> {
  if (backends.length === 0) return [];
  const askHumanMonitor = async (line: string): Promise<string> =>
    String(
      await qmp.ask('human-monitor-command', { 'command-line': line }).catch(nullIfQemuRefused),
    );
  const ranges = [...(await askHumanMonitor('info mtree -f')).matchAll(MTREE_RAM_LINE)];
  const blocks: RamBlock[] = [];
  for (const { id, size } of backends) {
    const path = `/objects/${id}`;
    const [, start, name, offset = '0'] =
      ranges.find(([, , region]) => region === id || region === path) ?? [];
    if (name === undefined) continue;
    const [, regionName, hostAddress = ''] =
      GPA2HVA_REPLY.exec(await askHumanMonitor(`gpa2hva 0x${start}`)) ?? [];
    if (regionName !== name) continue;
    const address = BigInt(hostAddress) - BigInt(`0x${offset}`);
    blocks.push({ name, address, sizeBytes: numberOrNull(size) ?? 0 });
  }
  return blocks;
}
