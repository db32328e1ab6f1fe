/** The real implementation of `DomainHost`. */

import { mkdirSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import {
  DEFAULT_LIBVIRT_SOCKET,
  type LibvirtSettings,
  type ProcessId,
} from '../../../ports/libvirt/daemon.ts';
import type {
  DomainHost,
  DomainNote,
  DomainNotes,
  HostProcess,
} from '../../../ports/libvirt/host.ts';
import { DIRECT_UNDER_KVM, type QemuSettings } from '../../../ports/vmm/host.ts';
import { systemClock } from '../../../system/clock.ts';
import { allThreadsStopped, freeze, isAlive, kill, thaw } from '../../process-fence.ts';
import { DEFAULT_QEMU } from '../../qemu-guest.ts';
import {
  ifPresent,
  listRecordFiles,
  type RecordRead,
  readRecordFile,
  writeRecordFile,
} from '../../record-file.ts';
import { ThreadThrottle } from '../../thread-throttle.ts';
import { textOf } from '../../vmm/find-process.ts';
import { processStorage } from '../../vmm/handover/process-storage.ts';
import { realDomainDiskHost } from '../disks/real-host.ts';
import { libvirtDaemon } from './daemon.ts';
import { RealHook } from './hook.ts';
import { rootOf } from './installation.ts';
import { realFindUnmet } from './needs.ts';
import { peerXmlCheck } from './peer-xml.ts';
import { realDomainRam } from './ram.ts';
import { findQemu } from './running-domains.ts';
import { snapshotsIn } from './snapshots.ts';
import { realStreams } from './streams.ts';
import { realSwitchPorts } from './switch-ports.ts';

/** Leaves room for the endings of a note's file. */
const FILE_NAME_MAX = 246;
const SIGTERM_BIT = 1n << 14n;

export interface RealHostOptions extends QemuSettings {
  readonly dataDir: string;
  readonly libvirt?: LibvirtSettings | undefined;
}

export function realDomainHost(options: RealHostOptions): DomainHost & { readonly hook: RealHook } {
  const { dataDir, libvirt, qemu = DEFAULT_QEMU, directUnderKvm = DIRECT_UNDER_KVM } = options;
  const socket = libvirt?.socket ?? DEFAULT_LIBVIRT_SOCKET;
  const runDirectory = dirname(socket);
  const daemon = libvirtDaemon(socket);
  return {
    clock: systemClock(),
    daemon,
    hook: new RealHook(socket, dataDir, daemon),
    notes: notesIn(join(dataDir, 'domains')),
    snapshots: snapshotsIn(join(dataDir, 'domains')),
    switchPorts: realSwitchPorts(rootOf(socket)),
    streams: realStreams(runDirectory),
    ram: realDomainRam({ isEnabled: libvirt?.sharedRam ?? true, directUnderKvm }),
    disks: realDomainDiskHost({ dataDir, qemu }),
    findUnmet: realFindUnmet(socket),
    checkXml: peerXmlCheck(options),
    findQemu: (name, uuid) => findQemu(socket, name, uuid),
    process: hostProcess,
    later: (work) => void setImmediate(work),
  };
}

function hostProcess({ pid, startTicks }: ProcessId): HostProcess {
  const id = { pid, startTicks };
  const throttle = new ThreadThrottle(pid);
  return {
    storage: processStorage(id),
    isAlive: () => isAlive(id),
    isFrozen: () => allThreadsStopped(id),
    isAskedToEnd: () => {
      const pending = /^ShdPnd:\s+([0-9a-f]+)$/m.exec(textOf(`/proc/${pid}/status`))?.[1];
      return pending === undefined || (BigInt(`0x${pending}`) & SIGTERM_BIT) !== 0n;
    },
    freeze: (done) => freeze(id, done),
    thaw: () => void thaw(id),
    kill: (done) => kill(id, done),
    throttle: (wanted, done) => throttle.set(wanted, done),
    liftThrottle: () => throttle.lift(),
  };
}

function notesIn(directory: string): DomainNotes {
  const pathOf = (name: string): string => join(directory, `${fileNameOf(name)}.json`);
  const examine = (path: string): RecordRead<DomainNote> => readRecordFile(path, JSON.parse);
  return {
    all: () =>
      listRecordFiles(directory)
        .filter((file) => file.endsWith('.json'))
        .flatMap((file) => ifPresent(examine(join(directory, file))) ?? []),
    read: (name) => ifPresent(examine(pathOf(name))),
    problemWith: (name) => {
      const read = examine(pathOf(name));
      return read.type === 'unreadable' ? read.error : null;
    },
    write: (note) => {
      const path = pathOf(note.name);
      // A definition holds the passwords of the domain's consoles.
      mkdirSync(directory, { recursive: true, mode: 0o700 });
      writeRecordFile(path, JSON.stringify(note));
    },
    remove: (name) => rmSync(pathOf(name), { force: true }),
  };
}

/** Encoding makes a name in another script up to three times as long. */
function fileNameOf(name: string): string {
  const encoded = encodeURIComponent(name);
  return encoded.length <= FILE_NAME_MAX ? encoded : `=${name}`;
}
