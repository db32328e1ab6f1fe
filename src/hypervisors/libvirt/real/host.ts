/** The real implementation of `LibvirtDriverHost`. */

import { dirname, join } from 'node:path';
import {
  DEFAULT_LIBVIRT_SOCKET,
  type LibvirtSettings,
  type ProcessId,
} from '../../../ports/libvirt/daemon.ts';
import type { HostProcess, LibvirtDriverHost } from '../../../ports/libvirt/host.ts';
import { DEFAULT_DIRECT_UNDER_KVM, type QemuSettings } from '../../../ports/vmm/host.ts';
import { systemClock } from '../../../system/clock.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { attempt } from '../../../util/steps.ts';
import { REAL_RECORD_FILES } from '../../host/records.ts';
import { allThreadsStopped, freeze, isAlive, kill, thaw } from '../../process/control.ts';
import { openFileNamesOf, readTextOrEmpty } from '../../process/find.ts';
import { watchProgress } from '../../process/progress.ts';
import { ThreadThrottle } from '../../process/thread-throttle.ts';
import { startIgnoreSharedGuard } from '../../vmm/direct/ignore-shared-guard.ts';
import { ImageRecords } from '../../vmm/disks/images/records.ts';
import { processStorage } from '../../vmm/handover/process-storage.ts';
import { DEFAULT_QEMU } from '../../vmm/launch.ts';
import { realDomainDiskHost } from '../disks/real-host.ts';
import { openDomainRecords } from '../domain-records.ts';
import { SavedMemoryRecords } from '../saved-memories.ts';
import { libvirtDaemon } from './daemon.ts';
import { exitCauseOf } from './domain-log.ts';
import { RealHook } from './hook.ts';
import { libvirtRootOf } from './installation.ts';
import { keepDefinition, type WarningLogger } from './keep-aside.ts';
import { findKeepers, keeperProcessLabel } from './keeper.ts';
import { LeftState } from './left-state.ts';
import { realFirmwareState } from './live-state.ts';
import { realMemoryFiles } from './memory-files.ts';
import { holdMonitor } from './monitor-hold.ts';
import { monitorTaintOf, noteOwnTaint } from './monitor-taint.ts';
import { realFindUnmetNeeds } from './needs.ts';
import { peerXmlChecks } from './peer-xml.ts';
import { realDomainRam } from './ram.ts';
import { findQemu } from './running-domains.ts';
import { copyNvramBeside } from './shared-nvram.ts';
import { openSnapshotStore } from './snapshots.ts';
import { realDomainStreams } from './streams.ts';
import { realSwitchPorts } from './switch-ports.ts';
import { findSwtpm } from './swtpm.ts';

const SIGTERM_BIT = 1n << 14n;

export interface RealHostOptions extends QemuSettings {
  readonly dataDir: string;
  readonly libvirt?: LibvirtSettings | undefined;
  readonly logger?: WarningLogger;
}

export function realDomainHost(
  options: RealHostOptions,
): LibvirtDriverHost & { readonly hook: RealHook } {
  const {
    dataDir,
    libvirt,
    qemu = DEFAULT_QEMU,
    directUnderKvm = DEFAULT_DIRECT_UNDER_KVM,
  } = options;
  const socket = libvirt?.socket ?? DEFAULT_LIBVIRT_SOCKET;
  const runDirectory = dirname(socket);
  const uri = `qemu:///system${socket === DEFAULT_LIBVIRT_SOCKET ? '' : `?socket=${socket}`}`;
  const daemon = libvirtDaemon(socket);
  const { checkXml, checkXmlAndFiles } = peerXmlChecks(options);
  const memoryFiles = realMemoryFiles(uri);
  return {
    clock: systemClock(),
    daemon,
    hook: new RealHook(socket, dataDir, daemon),
    records: openDomainRecords(REAL_RECORD_FILES, join(dataDir, 'domains')),
    snapshots: openSnapshotStore(join(dataDir, 'domains')),
    savedMemories: new SavedMemoryRecords(REAL_RECORD_FILES, memoryFiles, dataDir),
    memoryFiles,
    switchPorts: realSwitchPorts(libvirtRootOf(socket)),
    guardIgnoreShared: ({ pid, uuid }) => startIgnoreSharedGuard(pid, [uri, uuid]),
    monitorTaintOf: (id) => monitorTaintOf(socket, id),
    noteOwnTaint: (id) => noteOwnTaint(socket, id),
    streams: realDomainStreams(runDirectory),
    ram: realDomainRam({ sharedRamSetting: libvirt?.sharedRam ?? null, directUnderKvm }),
    disks: realDomainDiskHost({ dataDir, qemu }),
    firmwareState:
      libvirtRootOf(socket) === ''
        ? realFirmwareState(socket, new LeftState(new ImageRecords(dataDir)))
        : undefined,
    findUnmetNeeds: realFindUnmetNeeds(socket),
    checkXml,
    checkXmlAndFiles: (domain, done) => completeFromPromise(() => checkXmlAndFiles(domain), done),
    findQemu: (name, uuid) => findQemu(socket, name, uuid),
    exitCauseOf: (name) => exitCauseOf(socket, name),
    keepDefinition: (id, xml, done) =>
      completeFromPromise(() => keepDefinition(dataDir, id, xml, options.logger), done),
    copyNvramBeside: (nvram, disk, done) =>
      completeFromPromise(() => copyNvramBeside(nvram, disk, options.logger), done),
    watchQemuStartProgress: (name, onProgress) => {
      const pid = (): number | null => {
        const qemuLookup = attempt(() => findQemu(socket, name));
        return qemuLookup.ok ? (qemuLookup.value?.pid ?? null) : null;
      };
      return watchProgress({ pid, onProgress });
    },
    keeperProcessLabel: (name) => keeperProcessLabel(dataDir, name),
    findKeepers,
    process: hostProcess,
    later: (work) => void setImmediate(work),
  };
}

function hostProcess({ pid, startTicks }: ProcessId): HostProcess {
  const id = { pid, startTicks };
  const throttle = new ThreadThrottle(pid);
  return {
    storage: processStorage(id, async () => findSwtpm(pid)),
    isAlive: () => isAlive(id),
    isFrozen: () => allThreadsStopped(id),
    hasPendingSigterm: () => {
      const pending = /^ShdPnd:\s+([0-9a-f]+)$/m.exec(readTextOrEmpty(`/proc/${pid}/status`))?.[1];
      return pending === undefined || (BigInt(`0x${pending}`) & SIGTERM_BIT) !== 0n;
    },
    holdMonitor: () => holdMonitor(id),
    openFiles: () => openFileNamesOf(pid),
    freeze: (done) => freeze(id, done),
    thaw: () => thaw(id),
    kill: (done) => kill(id, done),
    throttle: (wanted, done) => throttle.set(wanted, done),
    liftThrottle: () => throttle.lift(),
  };
}
