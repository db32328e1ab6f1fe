/** Finds a domain's shared RAM from outside of its QEMU, which at a destination takes no command. */
import { existsSync, readdirSync, statfsSync, statSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { openDeviceGate } from '../../../native.ts';
import type { BackingDirectory, DeviceCarrier, DomainRam } from '../../../ports/libvirt/memory.ts';
import type { CarrierOptions } from '../../../ports/qemu/carrier.ts';
import { DwcpError } from '../../../util/errors.ts';
import { complete, promised } from '../../../util/promised.ts';
import { nativePageHost } from '../../memory/page-host.ts';
import { passThrough } from '../../qemu/carrier.ts';
import { directObstacle } from '../../qemu/direct/obstacle.ts';
import {
  byId,
  destinationRam,
  holesOf,
  type RamFile,
  sizeOfAll,
  trackRam,
} from '../../qemu/direct/ram-files.ts';
import { isTouchedBy } from '../../qemu/direct/touched-pages.ts';
import { linkOf, textOf } from '../../qemu/find-process.ts';
import { sharedFiles } from '../../qemu/memory.ts';
import type { Qmp } from '../../qemu/qmp.ts';
import { HUGETLBFS } from '../../qemu/ram-arguments.ts';
import { attempt } from '../../steps.ts';

const QEMU_CONF = '/etc/libvirt/qemu.conf';
const DEFAULT_BACKING_DIRECTORY = '/var/lib/libvirt/qemu/ram';
const TMPFS = 0x01021994;
const BLOCK_BYTES = 512;
const MEMFD = 'memory-backend-memfd';
/** From this release on, QEMU sends a memfd in its stream despite `x-ignore-shared`. */
const SENDS_MEMFD = { major: 8, minor: 1 };

/** The RAM backend's name in the name of its file: in libvirt's directory, on hugetlbfs, or a memfd. */
const RAM_FILE = new RegExp(
  `^(?:qemu_back_mem\\.|memfd:)?(?:_objects_)?([\\w-]+\\.ram|ram-node\\d+|(?:mem)?dimm\\d+|${MEMFD})(?:\\.\\w{6})?(?: \\(deleted\\))?$`,
);

export function realDomainRam(directUnderKvm: boolean): DomainRam {
  return {
    host: nativePageHost,
    find(pid) {
      const found = attempt(() => ramFiles(pid));
      if (!found.ok || found.value.length === 0) return null;
      const layout = found.value.map(({ id, sizeBytes }) => `${id}=${sizeBytes}`).join();
      return { layout, sizeBytes: sizeOfAll(found.value) };
    },
    obstacle(process, done) {
      const ask = <T>(command: string, args = {}): Promise<T> =>
        promised<unknown>((answered) => process.execute(command, args, answered)) as Promise<T>;
      const { pid } = process.reference;
      complete(async () => {
        const files = ramFiles(pid);
        const unfit = await whyUnfit({ ask }, files);
        return unfit ?? (await directObstacle({ ask }, pid, { files }, directUnderKvm));
      }, done);
    },
    track(pid) {
      const files = ramFiles(pid);
      return { ...trackRam(pid, files), holes: () => holesOf(files) };
    },
    map(pid) {
      const files = ramFiles(pid);
      const isTouchedByQemu = (page: number): boolean => isTouchedBy(pid, files, page);
      return { ...destinationRam(() => files), isTouchedByQemu };
    },
    openCarrier,
    backingDirectory,
  };
}

function ramFiles(pid: number): readonly RamFile[] {
  const named = sharedFiles(pid).flatMap((file) => {
    const id = RAM_FILE.exec(basename(linkOf(file.path)))?.[1];
    return id === undefined ? [] : [{ ...file, id }];
  });
  return named.sort(byId);
}

async function whyUnfit(qmp: Pick<Qmp, 'ask'>, files: readonly RamFile[]): Promise<string | null> {
  const backends = await qmp.ask<readonly { share?: boolean; size: number }[]>('query-memdev');
  const sizes = (all: readonly number[]): string => all.toSorted().join();
  const isWhole = sizes(backends.map(({ size }) => size)) === sizes(files.map((f) => f.sizeBytes));
  if (!isWhole || backends.some(({ share }) => share === false)) {
    return 'only a part of its RAM is shared';
  }
  if (files.some(({ path }) => ![TMPFS, HUGETLBFS].includes(statfsSync(path).type))) {
    return `its RAM is in a file on a disk; mount a tmpfs at ${backingDirectory().path}`;
  }
  const memfds = files.filter(({ id }) => id === MEMFD).length;
  if (memfds === 0) return null;
  const offer = 'migrate it once with --shared-ram, and later migrations are direct';
  if (memfds > 1) return `its RAM is in several memfds, which all have the same name; ${offer}`;
  const { qemu } = await qmp.ask<{ qemu: typeof SENDS_MEMFD }>('query-version');
  const isOlder = (qemu.major - SENDS_MEMFD.major || qemu.minor - SENDS_MEMFD.minor) < 0;
  return isOlder ? null : `its RAM is a memfd, which this QEMU always sends itself; ${offer}`;
}

function openCarrier(options: CarrierOptions, onPaused: () => void): DeviceCarrier {
  const { listenPath } = options;
  const onwardPath = `${listenPath}.c`;
  const onward = passThrough({ ...options, listenPath: onwardPath }, setImmediate);
  let isReleased = false;
  const gate = attempt(() =>
    openDeviceGate({ listenPath, onwardPath }, ({ type, message }) => {
      if (type === 'paused') return onPaused();
      // Once the device state is on its way, libvirt reports how the migration ended.
      if (!isReleased) options.onFailure(unfollowed(message));
    }),
  );
  if (!gate.ok) {
    onward.close();
    throw gate.error;
  }
  return {
    ...onward,
    release() {
      isReleased = true;
      gate.value.open();
    },
    close() {
      gate.value.close();
      onward.close();
    },
  };
}

function unfollowed(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `cannot relay QEMU's migration stream: ${why}`, {
    hint: "See the domain's log in /var/log/libvirt/qemu on both hosts. If it happens again, turn the flag direct-memory off.",
  });
}

function backingDirectory(): BackingDirectory {
  const configured = /^\s*memory_backing_dir\s*=\s*["'](.+?)["']/m.exec(textOf(QEMU_CONF))?.[1];
  const path = configured ?? DEFAULT_BACKING_DIRECTORY;
  let existing = path;
  while (!existsSync(existing)) existing = dirname(existing);
  const { type, bavail, bsize } = statfsSync(existing);
  if (type !== TMPFS) return { path, freeBytes: null };
  return { path, freeBytes: Math.max(0, bavail * bsize - untouchedBytes(path)) };
}

/** The RAM that other domains have not touched yet, and may at any time. */
function untouchedBytes(directory: string): number {
  const names = attempt(() => readdirSync(directory, { recursive: true, encoding: 'utf8' }));
  let bytes = 0;
  for (const name of names.ok ? names.value : []) {
    const file = statSync(join(directory, name), { throwIfNoEntry: false });
    if (file?.isFile()) bytes += Math.max(0, file.size - file.blocks * BLOCK_BYTES);
  }
  return bytes;
}
