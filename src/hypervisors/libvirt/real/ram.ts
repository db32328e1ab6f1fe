/** Finds a domain's shared RAM from outside of its QEMU, which at a destination takes no command. */

import { chmodSync, chownSync, statfsSync } from 'node:fs';
import { basename } from 'node:path';
import { openDeviceGate } from '../../../native.ts';
import type {
  DestinationRamOffer,
  DeviceStateCarrier,
  DomainRam,
} from '../../../ports/libvirt/memory.ts';
import type { CarrierOptions } from '../../../ports/vmm/carrier.ts';
import { HOST_FILES, type HostFiles } from '../../../system/host-files.ts';
import { DwcpError } from '../../../util/errors.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { attempt } from '../../../util/steps.ts';
import { totalSizeBytes } from '../../../util/total-size.ts';
import { nativePageOperations } from '../../pages/operations.ts';
import { linkTargetOf, readTextOrEmpty } from '../../process/find.ts';
import { numaNodesOf } from '../../process/numa.ts';
import {
  localWriteTrackingHost,
  probeWriteTrackingProblem,
} from '../../vmm/direct/host-tracking.ts';
import { findDirectPathObstacle } from '../../vmm/direct/obstacle.ts';
import {
  alwaysStreamsMemfd,
  compareById,
  destinationRam,
  MEMFD_BACKEND,
  type RamFile,
  trackRam,
} from '../../vmm/direct/ram-files.ts';
import { estimateFinalScanMs } from '../../vmm/direct/scan-time.ts';
import { isPageTouchedBy } from '../../vmm/direct/touched-pages.ts';
import { freeMemoryBytes } from '../../vmm/host/free-memory.ts';
import { sharedFiles } from '../../vmm/memory.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { HUGETLBFS_MAGIC } from '../../vmm/ram-arguments.ts';
import { openRelayedCarrier } from '../../vmm/stream/byte-carrier.ts';
import { inspectBackingDirectory, ramBackingPath, TMPFS_MAGIC } from './backing-directory.ts';

/** The RAM backend's name in the name of its file: in libvirt's directory, on hugetlbfs, or a memfd. */
const RAM_FILE_NAME_PATTERN = new RegExp(
  `^(?:qemu_back_mem\\.|memfd:)?(?:_objects_)?([\\w-]+\\.ram|ram-node\\d+|(?:mem)?dimm\\d+|${MEMFD_BACKEND})(?:\\.\\w{6})?(?: \\(deleted\\))?$`,
);

export function realDomainRam(
  settings: Pick<DestinationRamOffer, 'sharedRamSetting' | 'directUnderKvm'>,
): DomainRam {
  const { directUnderKvm } = settings;
  return {
    host: nativePageOperations,
    find(pid) {
      const ramFilesOutcome = attempt(() => ramFiles(pid));
      if (!ramFilesOutcome.ok || ramFilesOutcome.value.length === 0) return null;
      const layout = ramFilesOutcome.value.map(({ id, sizeBytes }) => `${id}=${sizeBytes}`).join();
      return { layout, sizeBytes: totalSizeBytes(ramFilesOutcome.value) };
    },
    findDirectPathObstacle(process, done) {
      const ask = <T>(command: string, args = {}): Promise<T> =>
        toPromise<unknown>((answered) => process.execute(command, args, answered)) as Promise<T>;
      const { pid } = process.reference;
      completeFromPromise(async () => {
        const files = ramFiles(pid);
        const unsuitableReason = await unsuitableRamReason({ ask }, files);
        return (
          unsuitableReason ??
          (await findDirectPathObstacle({ ask }, pid, { files }, directUnderKvm))
        );
      }, done);
    },
    trackWrites: (pid) => trackRam(pid, ramFiles(pid)),
    lastScanMs: estimateFinalScanMs,
    map(pid) {
      const files = ramFiles(pid);
      const isTouchedByQemu = (page: number): boolean => isPageTouchedBy(pid, files, page);
      const locateInQemu = () => ({ pid, ranges: files });
      return {
        ...destinationRam(files),
        isTouchedByQemu,
        locateInQemu,
        numaNodes: numaNodesOf(pid),
      };
    },
    openDeviceStateCarrier,
    hasKsmMergedPages: (pid) => hasKsmMergedPages(pid, readTextOrEmpty),
    restrictRamFiles(pid) {
      // QEMU has its files open and never opens them again. Every other domain runs as the same user.
      for (const { path } of ramFiles(pid)) {
        chownSync(path, process.geteuid?.() ?? 0, -1);
        chmodSync(path, 0o600);
      }
    },
    offer: () => ({
      ...settings,
      canTrackWrites: probeWriteTrackingProblem(localWriteTrackingHost) === null,
      hasTransparentHugePages: hasTransparentHugePages(HOST_FILES),
      freeMemoryBytes: freeMemoryBytes(),
      directory: inspectBackingDirectory(ramBackingPath(readTextOrEmpty)),
    }),
  };
}

function ramFiles(pid: number): readonly RamFile[] {
  const filesWithBackendId = sharedFiles(pid).flatMap((file) => {
    const id = RAM_FILE_NAME_PATTERN.exec(basename(linkTargetOf(file.path)))?.[1];
    return id === undefined ? [] : [{ ...file, id }];
  });
  return filesWithBackendId.sort(compareById);
}

async function unsuitableRamReason(
  qmp: QmpClient,
  files: readonly RamFile[],
): Promise<string | null> {
  const backends = await qmp.ask<readonly { share?: boolean; size: number }[]>('query-memdev');
  const sortedSizesKey = (all: readonly number[]): string => all.toSorted().join();
  const coversAllBackends =
    sortedSizesKey(backends.map(({ size }) => size)) ===
    sortedSizesKey(files.map((f) => f.sizeBytes));
  if (!coversAllBackends || backends.some(({ share }) => share === false)) {
    return 'only a part of its RAM is shared';
  }
  if (files.some(({ path }) => ![TMPFS_MAGIC, HUGETLBFS_MAGIC].includes(statfsSync(path).type))) {
    return 'its RAM is in a file on a disk; see "dwcp doctor --libvirt"';
  }
  const memfdCount = files.filter(({ id }) => id === MEMFD_BACKEND).length;
  if (memfdCount === 0) return null;
  if (memfdCount > 1) return 'its RAM is in several memfds, which all have the same name';
  return (await alwaysStreamsMemfd(qmp))
    ? 'its RAM is a memfd, which this QEMU always sends itself'
    : null;
}

function openDeviceStateCarrier(options: CarrierOptions, onPaused: () => void): DeviceStateCarrier {
  const { listenPath, rescan } = options;
  let isDeviceGateOpen = false;
  const carrier = openRelayedCarrier(options, (forwardSocketPath) =>
    openDeviceGate({ listenPath, forwardSocketPath, rescan }, ({ type, message }) => {
      if (type === 'paused') return onPaused();
      // Once the device state is on its way, libvirt reports how the migration ended.
      if (!isDeviceGateOpen) options.onFailure(streamRelayError(message));
    }),
  );
  return {
    ...carrier,
    release() {
      isDeviceGateOpen = true;
      carrier.relay.open();
    },
  };
}

function streamRelayError(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `cannot relay QEMU's migration stream: ${why}`, {
    hint: "See the domain's log in /var/log/libvirt/qemu on both hosts. If it happens again, turn the flag direct-memory off.",
  });
}

/** Since Linux 6.8, each size of page has a setting of its own, which may override the general one. */
export function hasTransparentHugePages(
  host: Pick<HostFiles, 'listDirectory' | 'readText'>,
): boolean {
  const root = '/sys/kernel/mm/transparent_hugepage';
  const sizes = host.listDirectory(root).filter((name) => name.startsWith('hugepages-'));
  return [root, ...sizes.map((size) => `${root}/${size}`)].some((directory) =>
    /\[(always|madvise)\]/.test(host.readText(`${directory}/enabled`) ?? ''),
  );
}

/** Before Linux 5.19 there is no count for each process, so any merged page may be this QEMU's. */
export function hasKsmMergedPages(pid: number, read: (path: string) => string): boolean {
  const mergedPageCountText =
    read(`/proc/${pid}/ksm_merging_pages`) || read('/sys/kernel/mm/ksm/pages_sharing');
  return (
    Number(mergedPageCountText) > 0 || /^ksm_zero_pages [1-9]/m.test(read(`/proc/${pid}/ksm_stat`))
  );
}
