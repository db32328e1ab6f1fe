/** The whole input of placement: the hosts' reports on themselves and their VMs, and the operators' rules. */
import type { CpuNeeds } from '../../ports/hypervisor.ts';
import {
  type GroupMove,
  type HostLimits,
  type MoveEstimate,
  NO_LIMITS,
  type VmRules,
} from '../../ports/placement.ts';
import type { QemuOffer } from '../../ports/qemu/host.ts';
import type { GuestProfile } from '../forecast/move-meter.ts';

export interface HostFacts extends HostLimits {
  readonly name: string;
  /** For guests: what those here have, and what is promised to nobody. */
  readonly memoryBytes: number;
  readonly vms: readonly VmFacts[];
  /** Labels from the host's configuration, such as `site` and `rack`. */
  readonly labels: Readonly<Record<string, string>>;
  /** To its peers. */
  readonly roundTripsMs: Readonly<Record<string, number>>;
  /** Supported machine properties, under the guests' names. An absent property is unknown. */
  readonly machine: Readonly<Record<string, readonly string[]>>;
  /** Absent or empty from a host of an earlier release. */
  readonly cpuFeatures?: QemuOffer['cpuFeatures'];
  /** Plans that run from there. */
  readonly plans: readonly RunningPlan[];
  /** Moves that the host takes part in at once; 0 is no limit. */
  readonly movesMax: number;
  readonly links: readonly LinkRate[];
  /** Moves from the host, and moves that wait in its plans. */
  readonly moves: readonly MoveFacts[];
}

export interface LinkRate {
  readonly peer: string;
  readonly bytesPerSec: number;
  /** The rate that deadlines are checked with. */
  readonly lowBytesPerSec: number;
  readonly basis: MoveEstimate['basis'];
}

export type Way = Pick<GroupMove, 'vm' | 'from' | 'to'>;

export interface MoveFacts extends GroupMove {
  /** Null unless the move completed undisturbed. */
  readonly profile: GuestProfile | null;
}

export interface VmFacts {
  readonly name: string;
  readonly memoryBytes: number;
  readonly cpus: number;
  /** The rate that the guest reports; 0 for a guest that reports nothing. */
  readonly dirtyBytesPerSec: number;
  /** Why the VM cannot be moved now, for people, or null. */
  readonly held: string | null;
  readonly machine: Readonly<Record<string, string>>;
  /** Only features that the VM's own host lists. Absent when unknown. */
  readonly cpu?: CpuNeeds;
}

export interface RunningPlan {
  readonly id: string;
  /** Hosts that it empties, and hosts that it takes VMs to. */
  readonly leaving: readonly string[];
  readonly into: readonly string[];
}

export interface Cluster {
  /** The hosts, sorted by name. */
  readonly hosts: readonly HostFacts[];
  /** Members of the group that did not answer in time: nothing is planned with them. */
  readonly silent: readonly string[];
  /** Hosts that the planning host keeps in quarantine: VMs may leave them, and none goes there. */
  readonly quarantined?: readonly string[];
  /** Rules by VM. A VM without rules has no entry. */
  readonly rules: ReadonlyMap<string, VmRules>;
}

export const EMPTY_HOST: HostFacts = {
  ...NO_LIMITS,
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

export function hostOf(cluster: Cluster, name: string): HostFacts | undefined {
  return cluster.hosts.find((host) => host.name === name);
}

export function hostOfVm({ hosts }: Cluster, vm: string): HostFacts | undefined {
  return hosts.find(({ vms }) => vms.some(({ name }) => name === vm));
}

/** The moves that are under way, whoever asked for them. */
export function openMoves({ hosts }: Cluster): readonly MoveFacts[] {
  return hosts.flatMap(({ moves }) => moves.filter(({ state }) => state === 'moving'));
}
