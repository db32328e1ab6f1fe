/** The whole input of placement: the hosts' reports on themselves and their VMs, and the operators' rules. */
import type { GroupView } from '../../ports/group/ownership.ts';
import type { CpuNeeds } from '../../ports/hypervisor.ts';
import {
  type GroupMove,
  type HostLimits,
  type MoveEstimate,
  NO_HOST_LIMITS,
  type PlacementProblem,
  type VmRules,
} from '../../ports/placement.ts';
import type { QemuCapabilities } from '../../ports/vmm/host.ts';
import type { GuestProfile } from '../forecast/migration-meter.ts';

export interface HostFacts extends HostLimits {
  readonly name: string;
  /** Memory for VMs: what this host's VMs use, plus what is still unreserved. */
  readonly memoryBytes: number;
  readonly vms: readonly VmFacts[];
  /** Labels from the host's configuration, such as `site` and `rack`. */
  readonly labels: Readonly<Record<string, string>>;
  /** The round-trip time to each peer. */
  readonly roundTripsMs: Readonly<Record<string, number>>;
  /**
   * The supported values of each machine property, keyed like `VmFacts.machine`. An absent property
   * is unknown.
   */
  readonly machine: Readonly<Record<string, readonly string[]>>;
  /** The CPU features that this host can offer to VMs. Absent or empty if they are unknown. */
  readonly cpuFeatures?: QemuCapabilities['cpuFeatures'];
  /** The plans that this host is executing. */
  readonly plans: readonly RunningPlan[];
  /** How many migrations a plan may run at once on this host; 0 is unlimited. */
  readonly movesMax: number;
  readonly links: readonly LinkRate[];
  /** Migrations from this host, and migrations queued in its plans. */
  readonly moves: readonly MigrationFacts[];
  /** The memory that held migrations have reserved here, by VM. `memoryBytes` excludes it. */
  readonly heldCopies?: Readonly<Record<string, number>>;
}

export interface LinkRate {
  readonly peer: string;
  readonly bytesPerSec: number;
  /**
   * A pessimistic estimate of the link's bandwidth, used to check whether migrations will meet a
   * deadline.
   */
  readonly lowBytesPerSec: number;
  readonly basis: MoveEstimate['basis'];
}

export type MigrationRoute = Pick<GroupMove, 'vm' | 'from' | 'to'>;

export interface MigrationFacts extends GroupMove {
  /**
   * Measurements of the VM, such as its dirty rate, for estimating its next migration. Null unless
   * this migration completed without interruption.
   */
  readonly profile: GuestProfile | null;
}

export interface VmFacts {
  readonly name: string;
  readonly memoryBytes: number;
  readonly cpus: number;
  /** The dirty rate that the VM reports; 0 if it reports none. */
  readonly dirtyBytesPerSec: number;
  /** A human-readable reason why the VM cannot migrate now; null if it can. */
  readonly held: string | null;
  /** Its host reports it before it runs. */
  readonly isStarting?: boolean;
  /** This copy is the source of a migration, and frozen for switchover. */
  readonly isFrozen?: boolean;
  readonly machine: Readonly<Record<string, string>>;
  /**
   * The CPU features that the VM needs, limited to those that its current host reports. Absent when
   * unknown.
   */
  readonly cpu?: CpuNeeds;
  /** Its host runs dry runs for plans. Absent for the test VM. */
  readonly canCheck?: boolean;
  /** From dry runs: why hosts would refuse the VM, and the used size of the disks to copy. */
  readonly refusedBy?: ReadonlyMap<string, PlacementProblem> | undefined;
  readonly diskBytes?: number | undefined;
}

export interface RunningPlan {
  readonly id: string;
  /** The hosts that the plan evacuates (`leaving`) and the hosts that receive its VMs (`into`). */
  readonly leaving: readonly string[];
  readonly into: readonly string[];
}

/** The stopped VMs that can start only on one host, because of their local files. */
export interface StoppedVms {
  tiedTo(host: string): readonly string[];
  /** Null for any other VM. */
  find(vm: string): { readonly host: string; readonly machine: VmFacts['machine'] } | null;
}

export interface Cluster {
  /** The hosts, sorted by name. */
  readonly hosts: readonly HostFacts[];
  /** Hosts that did not answer in time. Plans leave them out. */
  readonly unresponsiveHosts: readonly string[];
  /**
   * Hosts that the planning host has quarantined. VMs may migrate away from them, but not to them.
   */
  readonly quarantined?: readonly string[];
  /** Hosts that are closed for maintenance. */
  readonly drained?: readonly string[];
  readonly shuttingDown?: readonly string[];
  /** The VMs that a host had when it was last drained. */
  readonly vmsAtLastDrainOf?: (host: string) => readonly string[];
  readonly stoppedVms?: StoppedVms;
  /** The VMs among `hosts` that do not run yet, but are more urgent than the one to be started. */
  readonly keptRoom?: readonly { readonly vm: string; readonly host: string }[];
  /** Rules by VM. A VM without rules has no entry. */
  readonly rules: ReadonlyMap<string, VmRules>;
  /** The VM's owner in the replicated log. Absent for a cluster that exists only as a model. */
  readonly ownerOf?: (vm: string) => string | null;
}

export const EMPTY_HOST: HostFacts = {
  ...NO_HOST_LIMITS,
  name: '',
  vms: [],
  labels: {},
  roundTripsMs: {},
  machine: {},
  plans: [],
  movesMax: 0,
  links: [],
  moves: [],
};

export const EMPTY_VM: VmFacts = {
  name: '',
  memoryBytes: 0,
  cpus: 1,
  dirtyBytesPerSec: 0,
  held: null,
  machine: {},
};

export function findHostFacts(cluster: Cluster, name: string): HostFacts | undefined {
  return cluster.hosts.find((host) => host.name === name);
}

/**
 * A host that reports a process of the VM; its owner if that is one of them. Another host may do so
 * too: one that was fenced reports its outdated process until it has caught up with the log.
 */
export function hostOfVm({ hosts, ownerOf }: Cluster, vm: string): HostFacts | undefined {
  const reportingHosts = hosts.filter(({ vms }) => vms.some(({ name }) => name === vm));
  return reportingHosts.find(({ name }) => name === ownerOf?.(vm)) ?? reportingHosts[0];
}

/** All migrations in progress, whether or not they belong to a plan. */
export function migrationsInProgress({ hosts }: Cluster): readonly MigrationFacts[] {
  return hosts.flatMap(({ moves: migrations }) =>
    migrations.filter(({ state }) => state === 'moving'),
  );
}

/** The memory that the destination has reserved for a held migration; 0 for any other. */
export function heldMigrationReservedBytes(
  cluster: Cluster,
  { vm, to }: Pick<MigrationRoute, 'vm' | 'to'>,
): number {
  const copies = findHostFacts(cluster, to)?.heldCopies ?? {};
  return Object.hasOwn(copies, vm) ? (copies[vm] ?? 0) : 0;
}

/** False while a restarted agent still knows no rules and no drains, and without a leader. */
export function hasAppliedLog({ leader, appliedIndex, commitIndex }: GroupView): boolean {
  return leader !== null && appliedIndex >= Math.max(1, commitIndex);
}
