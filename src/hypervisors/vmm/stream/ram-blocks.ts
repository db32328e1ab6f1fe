/** Finds a VM's RAM blocks. It parses the human monitor's text, because QMP has no such queries. */
import { basename } from 'node:path';
import type { RamBlock } from '../../../ports/vmm/ram.ts';
import { fieldsOf, listOf, numberOrNull } from '../../../protocols/vmm/answers.ts';
import { nullIfQemuRefused } from '../../../protocols/vmm/machine.ts';
import { totalSizeBytes } from '../../../util/total-size.ts';
import { canAccessProcessMemory, type QemuRamLocation } from '../digests/ram-digests.ts';
import type { QmpClient } from '../qmp.ts';

/** A line of `info mtree -f`: the first guest address, the region's name, and the offset in it. */
const MTREE_RAM_LINE = /^ *(\w+)-\w+ \(prio -?\d+, ram\): (\S+)(?: @(\w+))?/gm;
/** A line of `info ramblock`: the name, the page size, the offset, two sizes, and perhaps the address. */
const RAM_BLOCK_LINE = /^ *(\S+) +\d+ \w+ +(0x\w+) +(0x\w+)(?: +0x\w+ +(0x\w+))?/gm;
/** The memory of QEMU's display adapters. Most of them share `vga.vram`. */
const VIDEO_BLOCK_NAME = /(?:^|\/)(?:vga\.vram|qxl\.(?:vga)?vram|bochs-display-vram)$/;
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
  return totalSizeBytes(base) === memoryBytes ? [...base, ...(await blocksOf('dimm'))] : [];
}

/** Leaves out a backend that is not in the guest's address space. */
export async function locateBackends(
  qmp: QmpClient,
  backends: ReturnType<typeof listOf>,
): Promise<readonly RamBlock[]> {
  if (backends.length === 0) return [];
  const ranges = await listGuestRanges(qmp);
  const listed = await listRamBlocks(qmp);
  const blocks: RamBlock[] = [];
  for (const { id, size } of backends) {
    const range = ranges.find(({ region }) => region === id || region === `/objects/${id}`);
    if (range === undefined) continue;
    const address = await findRegionAddress(qmp, range);
    const name = streamNameOf(range.region, listed);
    if (address !== null) blocks.push({ name, address, sizeBytes: numberOrNull(size) ?? 0 });
  }
  return blocks;
}

export function isVideoMemory({ name }: ListedRamBlock): boolean {
  return VIDEO_BLOCK_NAME.test(name);
}

/**
 * QEMU before 8.1 lists no addresses. There a block is found only if the guest has mapped it, and
 * if no second card has one of the same name.
 */
export async function locateVideoMemory(qmp: QmpClient): Promise<readonly RamBlock[]> {
  const video = (await listRamBlocks(qmp)).filter(isVideoMemory);
  const findInGuest = async (wanted: string): Promise<bigint | null> => {
    if (video.filter(({ name }) => basename(name) === wanted).length > 1) return null;
    const range = (await listGuestRanges(qmp)).find(({ region }) => region === wanted);
    return range === undefined ? null : await findRegionAddress(qmp, range);
  };
  const blocks: RamBlock[] = [];
  for (const { name, sizeBytes, address: listedAddress } of video) {
    const address = listedAddress ?? (await findInGuest(basename(name)));
    if (address !== null) blocks.push({ name, address, sizeBytes });
  }
  return blocks;
}

/** A part of a memory region in the guest's address space. The numbers are hexadecimal. */
interface GuestRange {
  readonly start: string;
  readonly region: string;
  readonly offsetInRegion: string;
}

async function listGuestRanges(qmp: QmpClient): Promise<readonly GuestRange[]> {
  // The address spaces come in no fixed order, and memory modules are in two of them.
  const views = (await askHumanMonitor(qmp, 'info mtree -f')).split('FlatView #');
  const guestView = views.find((view) => view.includes(' AS "memory",')) ?? '';
  const rows = [...guestView.matchAll(MTREE_RAM_LINE)];
  return rows.map(([, start = '', region = '', offsetInRegion = '0']) => ({
    start,
    region,
    offsetInRegion,
  }));
}

/** Where the range's region begins in QEMU. Null if the guest has moved it meanwhile. */
async function findRegionAddress(qmp: QmpClient, range: GuestRange): Promise<bigint | null> {
  const reply = await askHumanMonitor(qmp, `gpa2hva 0x${range.start}`);
  const [, region, address = ''] = GPA2HVA_REPLY.exec(reply) ?? [];
  return region === range.region ? BigInt(address) - BigInt(`0x${range.offsetInRegion}`) : null;
}

/** A PCI device, such as virtio-mem, puts its address before the name of its memory. */
function streamNameOf(region: string, listed: readonly ListedRamBlock[]): string {
  if (listed.some(({ name }) => name === region)) return region;
  return listed.find(({ name }) => name.endsWith(`/${region}`))?.name ?? region;
}

export interface ListedRamBlock extends Omit<RamBlock, 'address'> {
  /** Its place in the one range in which QEMU tracks writes to all blocks. */
  readonly offset: number;
  readonly address: bigint | null;
}

export async function listRamBlocks(qmp: QmpClient): Promise<readonly ListedRamBlock[]> {
  const rows = [...(await askHumanMonitor(qmp, 'info ramblock')).matchAll(RAM_BLOCK_LINE)];
  return rows.map(([, name = '', offset, used, address]) => ({
    name,
    offset: Number(offset),
    sizeBytes: Number(used),
    address: address === undefined ? null : BigInt(address),
  }));
}

async function askHumanMonitor(qmp: QmpClient, line: string): Promise<string> {
  return String(
    await qmp.ask('human-monitor-command', { 'command-line': line }).catch(nullIfQemuRefused),
  );
}
