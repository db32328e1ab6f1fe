/**
 * Finds devices and processes that write to a VM's RAM without using QEMU's page tables. A dirty
 * scan would miss those writes.
 */
import { existsSync, readFileSync, statSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { processAddon } from '../../../native.ts';
import { DwcpError } from '../../../util/errors.ts';
import { awaitOwnEventLoopTurn } from '../../host/own-turn.ts';
import { allPids, descriptorLinks } from '../../process/find.ts';
import { smapsEntriesOf } from '../memory.ts';
import type { QmpClient } from '../qmp.ts';
import type { RamFile } from './ram-files.ts';

const RAM_WRITING_DEVICE_PATHS: ReadonlyMap<string, string> = new Map([
  ['/dev/vfio/', 'a passed-through device (VFIO)'],
  ['/dev/vhost-vdpa', 'a vhost-vdpa device'],
  ['/dev/vhost-scsi', 'a vhost-scsi device'],
]);

/** The types of devices and objects for which QEMU hands the RAM's descriptors to another process. */
const OUT_OF_PROCESS_TYPE = /^child<(.*(?:vhost-user|vfio-user|x-pci-proxy).*)>$/;
const QOM_CONTAINER_PATHS = ['/machine/peripheral', '/machine/peripheral-anon', '/objects'];
/**
 * The delay before rereading a process's memory map, which may be unreadable for a moment while the
 * process starts.
 */
const MAPS_REREAD_DELAY_MS = 100;
const INIT_PID = 1;
/** How long the search may hold the event loop. Listing a QEMU's mappings takes a millisecond. */
const EVENT_LOOP_SLICE_MS = 3;

/**
 * Checks whether a device or another process could write to the VM's RAM without going through
 * QEMU. Returns a description of that writer, or null if there is none.
 */
export async function findOtherRamWriter(
  qmp: QmpClient,
  pid: number,
  files: readonly RamFile[],
): Promise<string | null> {
  const device = findKernelRamWriter(pid) ?? (await findOutOfProcessDevice(qmp));
  if (device !== null) return `${device} writes to its RAM, bypassing QEMU`;
  const unreadablePids: number[] = [];
  let sliceEndMs = 0;
  for (const otherPid of otherPids(pid)) {
    if (performance.now() > sliceEndMs) {
      await awaitOwnEventLoopTurn();
      sliceEndMs = performance.now() + EVENT_LOOP_SLICE_MS;
    }
    const found = mapsAnyRamFile(otherPid, files);
    if (found === 'yes') return `process ${otherPid} writes to its RAM, bypassing QEMU`;
    if (found === 'unreadable') unreadablePids.push(otherPid);
  }
  return hiddenWriterReason(pid, files, unreadablePids);
}

/** Lists the processes twice, because a writer may fork and exit while the search goes on. */
function* otherPids(qemuPid: number): Iterable<number> {
  const visitedPids = new Set([qemuPid, process.pid]);
  for (let pass = 0; pass < 2; pass += 1) {
    for (const pid of allPids()) {
      if (visitedPids.has(pid)) continue;
      visitedPids.add(pid);
      yield pid;
    }
  }
}

function findKernelRamWriter(pid: number): string | null {
  for (const link of descriptorLinks(pid)) {
    for (const [prefix, name] of RAM_WRITING_DEVICE_PATHS) if (link.startsWith(prefix)) return name;
  }
  return null;
}

/**
 * Names a device, such as vhost-user, whose back-end runs in another process and writes to guest
 * RAM; null if there is none. This asks QEMU instead of searching /proc, because that process maps
 * the RAM only once the guest's driver starts, and may be hidden from us.
 */
async function findOutOfProcessDevice(qmp: QmpClient): Promise<string | null> {
  const lists = await Promise.all(
    QOM_CONTAINER_PATHS.map((path) =>
      qmp.ask<readonly { readonly type: string }[]>('qom-list', { path }),
    ),
  );
  for (const children of lists) {
    const types = Array.from(children, ({ type }) => OUT_OF_PROCESS_TYPE.exec(type)?.[1]);
    const outOfProcessType = types.find((type) => type !== undefined);
    if (outOfProcessType !== undefined) return `the back-end of its ${outOfProcessType}`;
  }
  // Network back-ends are not QOM objects, and only the human monitor lists them.
  try {
    const networks = await qmp.ask<string>('human-monitor-command', {
      'command-line': 'info network',
    });
    return /\btype=vhost-user\b/.test(networks) ? 'its vhost-user network back-end' : null;
  } catch (error) {
    if (!(error instanceof DwcpError) || error.code !== 'ERR_DWCP_QMP') throw error;
    return 'this QEMU does not list its network back-ends, and possibly one of them';
  }
}

/**
 * Whether the process maps any of these files. `/proc/PID/maps` identifies a file by device and
 * inode.
 */
function mapsAnyRamFile(pid: number, files: readonly RamFile[]): 'yes' | 'no' | 'unreadable' {
  if (!files.some(({ device, inode }) => processAddon.mayShareFile(pid, device, inode)))
    return 'no';
  try {
    const text = readFileSync(`/proc/${pid}/maps`, 'utf8');
    return files.some(({ device, inode }) => text.includes(` ${device} ${inode} `)) ? 'yes' : 'no';
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    return code === 'ENOENT' || code === 'ESRCH' ? 'no' : 'unreadable';
  }
}

/**
 * Says why a process whose mappings we cannot read might write to the RAM; null if none can. Such a
 * process could have opened a RAM file that has a path. It could get an anonymous file only from
 * QEMU, and the caller has checked that QEMU has no device that passes the file on.
 */
async function hiddenWriterReason(
  pid: number,
  files: readonly RamFile[],
  unreadablePids: readonly number[],
): Promise<string | null> {
  // A /proc mounted with hidepid does not even list the processes of other users.
  const isPidListPartial = !existsSync(`/proc/${INIT_PID}`);
  // Ignore the init process: some hosts hide it even from root, and it never emulates a VM's
  // device.
  let suspectPids = unreadablePids.filter((each) => each !== INIT_PID);
  if (suspectPids.length === 0 && !isPidListPartial) return null;
  const ramFileReachableByPath = files.find(({ path }) => statSync(path).nlink > 0);
  if (ramFileReachableByPath !== undefined && suspectPids.length > 0) {
    await delay(MAPS_REREAD_DELAY_MS);
    suspectPids = suspectPids.filter((each) => mapsAnyRamFile(each, files) !== 'no');
  }
  if (ramFileReachableByPath !== undefined && (suspectPids.length > 0 || isPidListPartial)) {
    return (
      `the agent may not inspect every process, and any of them could map the file of its RAM "${ramFileReachableByPath.id}"; ` +
      'run the agent as root, or give a directory as mem-path so that the file has no name'
    );
  }
  // Shared pages indicate that another process maps the RAM. The test is skipped while the agent
  // maps the RAM for a migration, because that mapping makes pages shared too.
  if (mapsAnyRamFile(process.pid, files) === 'yes' || !(await hasSharedPages(pid, files)))
    return null;
  return 'a process that the agent may not inspect maps its RAM';
}

/** Whether another process also maps pages of QEMU's RAM, which `smaps` then counts as shared. */
async function hasSharedPages(pid: number, files: readonly RamFile[]): Promise<boolean> {
  return (await smapsEntriesOf(pid, files)).some((entry) => /^Shared_\w+: +[1-9]/m.test(entry));
}
