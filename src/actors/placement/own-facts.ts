/** What this host reports about itself and its VMs, as input for planning where VMs should run. */
import type { GuestStatus } from '../../api.ts';
import type { GuestNeeds } from '../../ports/hypervisor.ts';
import type { HostLimits } from '../../ports/placement.ts';
import type { QemuOffer, QemuProbe } from '../../ports/vmm/host.ts';
import { NEEDS_LIBVIRT } from '../../protocols/libvirt/definition.ts';
import type { HostFacts, VmFacts } from '../../protocols/placement/cluster.ts';
import type { PlanTable } from '../../protocols/placement/plans/plan-table.ts';
import type { NodeView } from '../view/view.ts';
import { heldCopies, startingVms, totalOf } from './capacity-gauge.ts';
import type { LinkRates } from './link-rates.ts';
import type { MigrationHistory } from './migration-history.ts';

export interface HostCapacity {
  /** Memory that is still available for VMs. */
  readonly roomBytes: number;
  /** The properties of this host that VMs may require, as in {@link HostFacts}. */
  readonly machine: HostFacts['machine'];
  /** Queries the capabilities of this host's QEMU. Always the same object; absent without QEMU. */
  readonly probe?: QemuProbe;
}

export interface OwnFactsParts {
  readonly self: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly limits: HostLimits;
  readonly movesMax: number;
  readonly view: NodeView;
  readonly gauge: (nowUs: number) => Pick<HostFacts, 'memoryBytes' | 'machine'>;
  readonly probe: QemuProbe | undefined;
  readonly plans: PlanTable;
  readonly history: MigrationHistory;
  readonly rates: LinkRates;
}

/** Built once for all VMs, because a running plan asks for the facts several times a second. */
const featureSets = new WeakMap<readonly string[], ReadonlySet<string>>();

export function ownFacts(parts: OwnFactsParts, nowUs: number): HostFacts {
  const { self: name, labels, limits, movesMax, view, plans } = parts;
  const { memoryBytes: present, machine: hardware } = parts.gauge(nowUs);
  const offer = parts.probe?.offer();
  const machine = { ...hardware, ...offer?.machine };
  const cpuFeatures = offer?.cpuFeatures ?? {};
  const guests = [...view.guests.values()];
  const copies = heldCopies(view);
  return {
    ...limits,
    name,
    labels,
    machine,
    cpuFeatures,
    movesMax,
    memoryBytes: Math.max(0, Math.min(present, limits.memoryBytes || present) - totalOf(copies)),
    heldCopies: copies,
    canHold: true,
    plans: plans.running(),
    moves: [...parts.history.list(nowUs), ...plans.waitingMoves()],
    links: parts.rates.list(nowUs),
    roundTripsMs: roundTrips(view),
    vms: [
      ...guests.map((guest) => {
        const facts = vmFacts(guest, machine, view.machines.get(guest.name) ?? {});
        const canCheck = guest.kind !== 'memory' && parts.probe !== undefined;
        return withNeeds(
          { ...facts, ...(canCheck && { canCheck }) },
          view.needs.get(guest.name),
          cpuFeatures,
        );
      }),
      ...startingVms(view),
    ],
  };
}

function roundTrips({ links }: NodeView): Readonly<Record<string, number>> {
  const known = [...links].map(([peer, bulk]) => [peer, bulk.pathFacts()] as const);
  const measured = known.filter(([, { streams }]) => streams > 0);
  return Object.fromEntries(measured.map(([peer, { rttMinUs }]) => [peer, rttMinUs / 1000]));
}

function vmFacts(
  { name, isDomain, memoryBytes, state, migrationId, workload }: GuestStatus,
  host: HostCapacity['machine'],
  description: Readonly<Record<string, string>>,
): VmFacts {
  const isMovable = state === 'running' || state === 'paused';
  const obstacle = isMovable ? null : `the VM is in the state ${state}`;
  return {
    name,
    memoryBytes,
    cpus: Number(/ x (\d+)$/.exec(description['cpu'] ?? '')?.[1] ?? 1),
    dirtyBytesPerSec: workload?.dirtyBytesPerSec ?? 0,
    held: migrationId === null ? obstacle : `the VM is in migration ${migrationId}`,
    machine: {
      ...machineNeeds(description, host),
      ...(isDomain && NEEDS_LIBVIRT),
    },
  };
}

/**
 * Adds a VM's CPU features, and any reason why QEMU cannot migrate it, to the facts used for
 * planning. Features that this host's own QEMU does not list, such as those that depend on machine
 * options, are omitted, because no host would list them. The migration's preflight check covers
 * them.
 */
export function withNeeds(
  vm: VmFacts,
  needs: GuestNeeds | undefined,
  own: QemuOffer['cpuFeatures'],
): VmFacts {
  const { cpu = null, blocker = null } = needs ?? {};
  const held = vm.held ?? (blocker === null ? null : `QEMU cannot migrate the VM: ${blocker}`);
  const names = cpu && own[cpu.kind];
  if (cpu === null || !names?.length) return { ...vm, held };
  const listed = featureSets.get(names) ?? new Set(names);
  featureSets.set(names, listed);
  return {
    ...vm,
    held,
    cpu: { ...cpu, features: cpu.features.filter((name) => listed.has(name)) },
  };
}

/**
 * Translates a VM's machine description into the keys and values with which hosts describe
 * themselves.
 */
export function machineNeeds(
  { cpu = '', machine, ...rest }: Readonly<Record<string, string>>,
  host: HostCapacity['machine'],
): Readonly<Record<string, string>> {
  const processor = host['processor']?.[0];
  // Hosts of earlier releases list no CPU features, so a VM with a passed-through CPU also requires
  // the same processor model.
  const isPassedThrough = /^(?:host|max)-/.test(cpu) && processor !== undefined;
  return {
    ...rest,
    // A running QEMU reports the class name, which ends in "-machine", while "-machine help" lists
    // names without that suffix.
    ...(machine !== undefined && { machine: machine.replace(/-machine$/, '') }),
    ...(isPassedThrough && { processor }),
  };
}
