/**
 * The production implementations of a node's I/O interfaces: files, TLS, native streams and VMs.
 */

import { availableParallelism } from 'node:os';
import type { DwcpNode, StartNodeOptions } from '../../api.ts';
import { withMountChecks } from '../../hypervisors/host/mounts.ts';
import { LibvirtHypervisor } from '../../hypervisors/libvirt/hypervisor.ts';
import { listDomainFiles } from '../../hypervisors/libvirt/real/domain-files.ts';
import { realDomainHost } from '../../hypervisors/libvirt/real/host.ts';
import { hasLibvirt, realLocalLibvirt } from '../../hypervisors/libvirt/real/local-libvirt.ts';
import { StoppedDomainDriver } from '../../hypervisors/libvirt/real/stopped-vm.ts';
import { memoryHypervisor } from '../../hypervisors/memory/memory-guest.ts';
import { whyVmSharesAgentCgroup } from '../../hypervisors/process/control-group.ts';
import {
  createQemuCapabilityProbe,
  hostArchitectureAndCpus,
} from '../../hypervisors/qemu/cpu/host-machine.ts';
import { DEFAULT_QEMU, qemuHypervisor } from '../../hypervisors/qemu/driver/qemu-guest.ts';
import { stoppedQemuDriver } from '../../hypervisors/qemu/driver/stopped-vm.ts';
import { StoppedHypervisor } from '../../hypervisors/stopped/hypervisor.ts';
import { realStoppedVmHost } from '../../hypervisors/stopped/real/host.ts';
import { committableWithHugePagesBytes } from '../../hypervisors/vmm/host/free-memory.ts';
import { allocateFile } from '../../native.ts';
import type { LocalLibvirt } from '../../ports/domains.ts';
import type { Hypervisor, MigratedKind } from '../../ports/hypervisor.ts';
import type { RaftLog } from '../../protocols/raft/log-storage.ts';
import { DiskReserve } from '../../storage/disk-reserve.ts';
import { openEraDisk } from '../../storage/era-disk.ts';
import { FileStorage } from '../../storage/file-storage.ts';
import { NodeDisk } from '../../storage/node-disk.ts';
import { openRaftLog } from '../../storage/raft-log/open.ts';
import { systemClock } from '../../system/clock.ts';
import { solveWithHighs } from '../../system/highs.ts';
import { createHostFiguresReader } from '../../system/host-figures.ts';
import { systemRandom } from '../../system/random.ts';
import { sha256Hex } from '../../system/sha256.ts';
import { openContentCache } from '../../transports/content-cache.ts';
import { createNativeBulkTransport } from '../../transports/native-bulk.ts';
import { rdmaUnavailableReason } from '../../transports/rdma-ability.ts';
import { createTlsControlTransport } from '../../transports/tls-control.ts';
import { succeeded } from '../../util/errors.ts';
import { completeFromPromise, toPromise } from '../../util/promised.ts';
import { runToCompletion } from '../../util/slices.ts';
import { createPbftDependencies } from '../pbft/open.ts';
import { realVmPorts } from '../vms/real-ports.ts';
import {
  type NodeDependencies,
  type NodeRaftLog,
  type PbftStorageAndKeys,
  startNodeFrom,
} from './start.ts';

/** The time limit of the placement solver. Short, because an operator is waiting for the plan. */
const SOLVER_TIME_LIMIT_SECONDS = 5;

export function startRealNode(options: StartNodeOptions): Promise<DwcpNode> {
  return startNodeFrom(options, realDependencies(options));
}

export function realDependencies(options: StartNodeOptions): NodeDependencies {
  const { dataDir, qemu, contentCache, memoryOvercommit } = options;
  const machine = hostArchitectureAndCpus();
  const probe = createQemuCapabilityProbe(qemu ?? DEFAULT_QEMU);
  // Query QEMU's capabilities at startup. When a placement plan first needs them, this host may be
  // too busy to start QEMU in time.
  if (qemu !== undefined) probe.queryCapabilities(() => {});
  const domainHost = realDomainHost(options);
  const libvirt = new LibvirtHypervisor(domainHost);
  const canRunDomains = (): boolean =>
    hasLibvirt(options.libvirt) && domainHost.hook.problem === null;
  const localLibvirtOf = (settings: StartNodeOptions): LocalLibvirt =>
    realLocalLibvirt(settings, {
      ...domainHost,
      declareSharedDisks: (id, sharedDisks) => libvirt.declareSharedDisks(id, sharedDisks),
      retryOrphanCleanup: () => libvirt.retryOrphanCleanup(),
      attach: (name, sharedDisks, done) => libvirt.attach({ name, sharedDisks }, done),
    });
  const clock = systemClock();
  const imageHost = { dataDir, qemu: qemu ?? DEFAULT_QEMU };
  const stoppedVms = realStoppedVmHost({
    ...imageHost,
    clock,
    qemuDriver: stoppedQemuDriver(imageHost),
    libvirtDriver: new StoppedDomainDriver(domainHost, localLibvirtOf(options)),
    listDomainFiles: () => listDomainFiles(options.libvirt?.socket),
  });
  const reserve = new DiskReserve(dataDir, allocateFile);
  return {
    clock,
    random: systemRandom(),
    bulk: createNativeBulkTransport({
      contentCache: contentCache === undefined ? null : openContentCache(contentCache),
      threads: options.threads,
      diskReferences: options.diskReferences,
      sharePages: options.sharePages,
    }),
    hypervisors: new Map<MigratedKind, Hypervisor>([
      ['memory', memoryHypervisor({ dataDir, memoryOvercommit })],
      ['qemu', withMountChecks(qemuHypervisor(options), dataDir)],
      ['libvirt', withMountChecks(libvirt, dataDir)],
      ['stopped', new StoppedHypervisor({ host: stoppedVms, clock })],
    ]),
    makeVmPorts: (accepted) => ({ ...realVmPorts(accepted), domains: localLibvirtOf(accepted) }),
    solver: (model, done) =>
      completeFromPromise(() => solveWithHighs(model, SOLVER_TIME_LIMIT_SECONDS), done),
    reserve,
    openStorage: (directory) => FileStorage.open(directory, reserve),
    makeControlTransport: (identity, service) => createTlsControlTransport({ identity, service }),
    makeRaftLog: (directory) => createNodeRaftLog(new NodeDisk(directory, { reserve })),
    makePbft: (directory) => createNodePbft(new NodeDisk(directory, { reserve })),
    digest: sha256Hex,
    capacity: () => ({
      freeMemoryBytes: runToCompletion(committableWithHugePagesBytes({ memoryOvercommit })),
      processors: availableParallelism(),
      machine: { ...machine, hypervisor: canRunDomains() ? ['libvirt'] : [] },
      probe,
    }),
    rdmaUnavailableReason,
    sharedCgroupReason: whyVmSharesAgentCgroup,
    figures: createHostFiguresReader(() => committableWithHugePagesBytes({ memoryOvercommit })),
  };
}

function createNodePbft(disk: NodeDisk): PbftStorageAndKeys {
  return {
    open: (storage, identity) => createPbftDependencies({ disk, storage, identity }),
    close: () => toPromise<void>((done) => disk.close(done)),
  };
}

function createNodeRaftLog(disk: NodeDisk): NodeRaftLog {
  let log: RaftLog | null = null;
  return {
    open: (era, identity, initialState, done) => {
      openEraDisk(disk, era, 'raft', (eraDisk) => {
        if (!eraDisk.ok) return done(eraDisk);
        openRaftLog(eraDisk.value, identity, initialState, sha256Hex, (opened) => {
          if (opened.ok) ({ log } = opened.value);
          done(opened);
        });
      });
    },
    close: async () => {
      await toPromise<void>((done) =>
        log === null ? done(succeeded(undefined)) : log.close(done),
      );
      await toPromise<void>((done) => disk.close(done));
    },
  };
}
