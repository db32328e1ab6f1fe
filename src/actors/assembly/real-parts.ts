/**
 * The production implementations of a node's I/O interfaces: files, TLS, native streams and VMs.
 */

import type { StartNodeOptions } from '../../api.ts';
import { sharedGroup } from '../../hypervisors/control-group.ts';
import { capacityBytes } from '../../hypervisors/free-memory.ts';
import { hostMachine, qemuProbe } from '../../hypervisors/host-machine.ts';
import { LibvirtHypervisor } from '../../hypervisors/libvirt/hypervisor.ts';
import { realDomainHost } from '../../hypervisors/libvirt/real/host.ts';
import { hasLibvirt, realLocalLibvirt } from '../../hypervisors/libvirt/real/local-libvirt.ts';
import { memoryHypervisor } from '../../hypervisors/memory-guest.ts';
import { requiringMounts } from '../../hypervisors/mounts.ts';
import { DEFAULT_QEMU, qemuHypervisor } from '../../hypervisors/qemu-guest.ts';
import type { GuestKind, Hypervisor } from '../../ports/hypervisor.ts';
import type { RaftLog } from '../../protocols/raft/log-storage.ts';
import { openEraDisk } from '../../storage/era-disk.ts';
import { FileStorage } from '../../storage/file-storage.ts';
import { NodeDisk } from '../../storage/node-disk.ts';
import { openRaftLog } from '../../storage/raft-log/open.ts';
import { systemClock } from '../../system/clock.ts';
import { solveWithHighs } from '../../system/highs.ts';
import { hostFigures } from '../../system/host-figures.ts';
import { systemRandom } from '../../system/random.ts';
import { sha256Hex } from '../../system/sha256.ts';
import { openContentCache } from '../../transports/content-cache.ts';
import { createNativeBulkTransport } from '../../transports/native-bulk.ts';
import { rdmaAbsent } from '../../transports/rdma-ability.ts';
import { createTlsControlTransport } from '../../transports/tls-control.ts';
import { succeeded } from '../../util/errors.ts';
import { complete, promised } from '../../util/promised.ts';
import { pbftParts } from '../pbft/open.ts';
import { realVmPorts } from '../vms/real-ports.ts';
import type { NodeParts, NodePbft, NodeRaftLog } from './start.ts';

/** The time limit of the placement solver. Short, because an operator is waiting for the plan. */
const SOLVE_SECONDS = 5;

export function realParts(options: StartNodeOptions): NodeParts {
  const { dataDir, qemu, contentCache, memoryOvercommit } = options;
  const machine = hostMachine();
  const probe = qemuProbe(qemu ?? DEFAULT_QEMU);
  // Query QEMU's capabilities at startup. When a placement plan first needs them, this host may be
  // too busy to start QEMU in time.
  if (qemu !== undefined) probe.ask(() => {});
  const domainHost = realDomainHost(options);
  const libvirt = new LibvirtHypervisor(domainHost);
  const runsDomains = (): boolean =>
    hasLibvirt(options.libvirt) && domainHost.hook.problem === null;
  return {
    clock: systemClock(),
    random: systemRandom(),
    bulk: createNativeBulkTransport({
      contentCache: contentCache === undefined ? null : openContentCache(contentCache),
      threads: options.threads,
      diskReferences: options.diskReferences,
    }),
    hypervisors: new Map<GuestKind, Hypervisor>([
      ['memory', memoryHypervisor({ dataDir, memoryOvercommit })],
      ['qemu', requiringMounts(qemuHypervisor(options), dataDir)],
      ['libvirt', requiringMounts(libvirt, dataDir)],
    ]),
    makeVmPorts: (accepted) => ({
      ...realVmPorts(accepted),
      domains: realLocalLibvirt(accepted, {
        ...domainHost,
        declareShared: (id, sharedDisks) => libvirt.declareShared(id, sharedDisks),
        reviewOrphans: () => libvirt.reviewOrphans(),
        attach: (name, sharedDisks, done) => libvirt.attach({ name, sharedDisks }, done),
      }),
    }),
    solver: (model, done) => complete(() => solveWithHighs(model, SOLVE_SECONDS), done),
    openStorage: FileStorage.open,
    makeControl: (identity, service) => createTlsControlTransport({ identity, service }),
    makeRaftLog: raftLogIn,
    makePbft: pbftIn,
    digest: sha256Hex,
    capacity: () => ({
      roomBytes: capacityBytes({ memoryOvercommit }),
      machine: { ...machine, hypervisor: runsDomains() ? ['libvirt'] : [] },
      probe,
    }),
    rdmaAbsent,
    sharedGroup,
    figures: hostFigures(() => capacityBytes({ memoryOvercommit })),
  };
}

function pbftIn(dataDir: string): NodePbft {
  const disk = new NodeDisk(dataDir);
  return {
    open: (storage, identity) => pbftParts({ disk, storage, identity }),
    close: () => promised<void>((done) => disk.close(done)),
  };
}

function raftLogIn(dataDir: string): NodeRaftLog {
  const disk = new NodeDisk(dataDir);
  let log: RaftLog | null = null;
  return {
    open: (era, identity, initialState, done) => {
      openEraDisk(disk, era, 'raft', (own) => {
        if (!own.ok) return done(own);
        openRaftLog(own.value, identity, initialState, sha256Hex, (opened) => {
          if (opened.ok) ({ log } = opened.value);
          done(opened);
        });
      });
    },
    close: async () => {
      await promised<void>((done) => (log === null ? done(succeeded(undefined)) : log.close(done)));
      await promised<void>((done) => disk.close(done));
    },
  };
}
