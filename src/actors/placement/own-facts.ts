/** What this host reports about itself and its VMs, as input for planning where VMs should run. */

import type { GuestStatus } from '../../api.ts';
import type { GuestNeeds } from '../../ports/hypervisor.ts';
import type { HostLimits } from '../../ports/placement.ts';
import type { QemuCapabilities, QemuCapabilityProbe } from '../../ports/vmm/host.ts';
import { LIBVIRT_MACHINE_PROPERTY } from '../../protocols/libvirt/definition.ts';
import type { HostFacts, VmFacts } from '../../protocols/placement/cluster.ts';
import type { PlanTable } from '../../protocols/placement/plans/plan-table.ts';
import type { NodeView } from '../view/view.ts';
import type { HostCapacity } from './capacity-gauge.ts';
import {
  type CapacityReading,
  heldMigrationBytesByVm,
  startingVms,
  sumBytes,
} from './capacity-gauge.ts';
import type { LinkRates } from './link-rates.ts';
import type { MigrationHistory } from './migration-history.ts';

export interface OwnFactsDependencies {
  readonly self: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly limits: HostLimits;
  readonly view: NodeView;
  readonly readCapacity: (nowUs: number) => CapacityReading;
  readonly probe: QemuCapabilityProbe | undefined;
  readonly plans: PlanTable;
  readonly history: MigrationHistory;
  readonly rates: LinkRates;
}

/** Built once for all VMs, because a running plan asks for the facts several times a second. */
const featureSetCache = new WeakMap<readonly string[], ReadonlySet<string>>();

/**
 * Each migration keeps a processor busy. With more of them, a paused VM waits for the starting QEMUs
 * of the others, and misses its downtime limit many times over. 0 is unlimited.
 */
export function plannedMigrationsMax(configured: number, processors: number | undefined): number {
  return processors === undefined ? configured : Math.min(configured || processors, processors);
}

export function buildOwnHostFacts(dependencies: OwnFactsDependencies, nowUs: number): HostFacts {
  const { self: name, labels, limits, view, plans } = dependencies;
  const {
    memoryBytes: measuredBytes,
    machine: hardware,
    processors,
  } = dependencies.readCapacity(nowUs);
  const offer = dependencies.probe?.offer();
  const machine = { ...hardware, ...offer?.machine };
  const cpuFeatures = offer?.cpuFeatures ?? {};
  // A kept copy only takes memory. As a VM it would block every start and failover of the real one.
  const guests = [...view.guests.values()].filter((guest) => !view.isKeptCopy(guest.name));
  const keptBytes = [...view.guests.values()]
    .filter((guest) => view.isKeptCopy(guest.name))
    .reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
  const heldBytesByVm = heldMigrationBytesByVm(view);
  return {
    ...limits,
    name,
    labels,
    machine,
    cpuFeatures,
    movesMax: plannedMigrationsMax(view.settings()['migrations.concurrent'], processors),
    memoryBytes: Math.max(
      0,
      Math.min(measuredBytes, limits.memoryBytes || measuredBytes) -
        sumBytes(heldBytesByVm) -
        keptBytes,
    ),
    heldCopies: heldBytesByVm,
    plans: plans.running(),
    moves: [...dependencies.history.list(nowUs, view.causes), ...plans.waitingMigrations()],
    links: dependencies.rates.list(nowUs),
    roundTripsMs: minRttMsByPeer(view),
    vms: [
      ...guests.map((guest) => {
        const facts = vmFacts(guest, machine, view.machineFactsByVm.get(guest.name) ?? {});
        const canDryRunMigration = guest.kind !== 'memory' && dependencies.probe !== undefined;
        return withCpuNeedsAndBlocker(
          { ...facts, ...(canDryRunMigration && { canCheck: canDryRunMigration }) },
          view.needsByVm.get(guest.name),
          cpuFeatures,
        );
      }),
      ...startingVms(view),
    ],
  };
}

function minRttMsByPeer({ links }: NodeView): Readonly<Record<string, number>> {
  const pathFactsByPeer = [...links].map(([peer, bulk]) => [peer, bulk.pathFacts()] as const);
  const measured = pathFactsByPeer.filter(([, { streams }]) => streams > 0);
  return Object.fromEntries(measured.map(([peer, { rttMinUs }]) => [peer, rttMinUs / 1000]));
}

function vmFacts(
  { name, isDomain, memoryBytes, state, migrationId, workload }: GuestStatus,
  host: HostCapacity['machine'],
  description: Readonly<Record<string, string>>,
): VmFacts {
  const isMovable = state === 'running' || state === 'paused';
  const isFrozen = migrationId !== null && (state === 'fenced' || state === 'outcomeUnknown');
  const frozen = isFrozen ? ', and frozen for switchover' : '';
  const obstacle = isMovable ? null : `the VM is in the state ${state}`;
  return {
    name,
    memoryBytes,
    cpus: Number(/ x (\d+)$/.exec(description['cpu'] ?? '')?.[1] ?? 1),
    dirtyBytesPerSec: workload?.dirtyBytesPerSec ?? 0,
    held: migrationId === null ? obstacle : `the VM is in migration ${migrationId}${frozen}`,
    ...(isFrozen && { isFrozen }),
    machine: {
      ...requiredHostProperties(description, host),
      ...(isDomain && LIBVIRT_MACHINE_PROPERTY),
    },
  };
}

/**
 * Adds a VM's CPU features, and any reason why QEMU cannot migrate it, to the facts used for
 * planning. Features that this host's own QEMU does not list, such as those that depend on machine
 * options, are omitted, because no host would list them. The migration's preflight check covers
 * them.
 */
export function withCpuNeedsAndBlocker(
  vm: VmFacts,
  needs: GuestNeeds | undefined,
  ownCpuFeatures: QemuCapabilities['cpuFeatures'],
): VmFacts {
  const { cpu = null, blocker = null } = needs ?? {};
  const unmovableReason =
    vm.held ?? (blocker === null ? null : `QEMU cannot migrate the VM: ${blocker}`);
  const names = cpu && ownCpuFeatures[cpu.kind];
  if (cpu === null || !names?.length) return { ...vm, held: unmovableReason };
  const featureSet = featureSetCache.get(names) ?? new Set(names);
  featureSetCache.set(names, featureSet);
  return {
    ...vm,
    held: unmovableReason,
    cpu: { ...cpu, features: cpu.features.filter((name) => featureSet.has(name)) },
  };
}

/**
 * Translates a VM's machine description into the keys and values with which hosts describe
 * themselves.
 */
export function requiredHostProperties(
  { cpu = '', machine, ...rest }: Readonly<Record<string, string>>,
  host: HostCapacity['machine'],
): Readonly<Record<string, string>> {
  const processor = host['processor']?.[0];
  // A host may fail to list its CPU features, so a VM with a passed-through CPU also requires
  // the same processor model.
  const isCpuPassthrough = /^(?:host|max)-/.test(cpu) && processor !== undefined;
  return {
    ...rest,
    // A running QEMU reports the class name, which ends in "-machine", while "-machine help" lists
    // names without that suffix.
    ...(machine !== undefined && { machine: machine.replace(/-machine$/, '') }),
    ...(isCpuPassthrough && { processor }),
  };
}
