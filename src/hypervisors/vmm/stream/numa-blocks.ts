/** Finds the RAM blocks of a VM whose memory is split into NUMA nodes. */
import { fieldsOf, listOf, numberOrNull } from '../../../protocols/vmm/answers.ts';
import { nullIfQemuRefused } from '../../../protocols/vmm/machine.ts';
import type { QmpClient } from '../qmp.ts';

export interface NumaBlock {
  /** The block's name in QEMU's migration stream. */
  readonly name: string;
  /** Where it begins in QEMU's address space. */
  readonly address: bigint;
  readonly sizeBytes: number;
}

/** A line of `info mtree -f`: the first guest address, the region's name, and the offset in it. */
const MTREE_RAM_LINE = /^ *(\w+)-\w+ \(prio -?\d+, ram\): (\S+)(?: @(\w+))?/gm;
/** The end of the answer to `gpa2hva`: the region's name, and the address in QEMU. */
const GPA2HVA_REPLY = /\((\S+)\) is (0x[0-9a-f]+)/;

/** Empty unless several blocks make up the VM's base memory, and each of them is found. */
export async function findNumaBlocks(
  qmp: QmpClient,
  memoryBytes: number,
): Promise<readonly NumaBlock[]> {
  const backends = listOf(await qmp.ask('query-memdev'));
  if (backends.length < 2) return [];
  const memoryDevices = listOf(await qmp.ask('query-memory-devices'));
  const memoryDeviceBackends = memoryDevices.map(
    (memoryDevice) => fieldsOf(memoryDevice['data'])['memdev'],
  );
  const askHumanMonitor = async (line: string): Promise<string> =>
    String(
      await qmp.ask('human-monitor-command', { 'command-line': line }).catch(nullIfQemuRefused),
    );
  const ranges = [...(await askHumanMonitor('info mtree -f')).matchAll(MTREE_RAM_LINE)];
  const blocks: NumaBlock[] = [];
  for (const { id, size } of backends) {
    const path = `/objects/${id}`;
    const [, start, name, offset = '0'] =
      ranges.find(([, , region]) => region === id || region === path) ?? [];
    if (name === undefined || memoryDeviceBackends.includes(path)) continue;
    const [, regionName, hostAddress = ''] =
      GPA2HVA_REPLY.exec(await askHumanMonitor(`gpa2hva 0x${start}`)) ?? [];
    if (regionName !== name) return [];
    const address = BigInt(hostAddress) - BigInt(`0x${offset}`);
    blocks.push({ name, address, sizeBytes: numberOrNull(size) ?? 0 });
  }
  const totalBytes = blocks.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  return blocks.length > 1 && totalBytes === memoryBytes ? blocks : [];
}
