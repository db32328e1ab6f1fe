/** A migration's demand on the network, from the hosts' measurements of its VM and its link. */
import { NO_RULES, type PlanGoal, PRIORITY_WEIGHTS } from '../../../ports/placement.ts';
import { estimateMigrationMs, steadyDirtyModel } from '../../forecast/duration.ts';
import type { GuestProfile } from '../../forecast/migration-meter.ts';
import type { Cluster, HostFacts, LinkRate, MigrationRoute } from '../cluster.ts';

export interface BandwidthDemand extends MigrationRoute {
  readonly weight: number;
  /** Null if the link's rate is unknown. */
  readonly link: LinkRate | null;
  /**
   * The part of the source's uplink that migrations may use, in bytes per second; infinite if no
   * uplink is declared.
   */
  readonly uplinkBytesPerSec: number;
  /** The lowest useful rate, twice the dirty rate. Below it, most pages have to be sent again. */
  readonly minUsefulBytesPerSec: number;
  /** How long its copy alone would occupy the link; infinite if that cannot be told. */
  readonly linkTimeMs: number;
  /** The estimated duration at this rate; null if pre-copy would not converge. */
  durationMs(bytesPerSec: number): number | null;
}

/**
 * The share of a host's uplink that migrations may use. The rest is left for the VMs' own traffic.
 */
const MIGRATION_UPLINK_FRACTION = 0.9;
const DEFAULT_DOWNTIME_MS = 300;
/**
 * The overhead assumed for a VM that has never migrated: starting the destination QEMU, plus about
 * ten round trips.
 */
const SETUP_OVERHEAD_MS = 200;
const SETUP_ROUND_TRIPS = 10;
/** 1 Gbit/s. It only decides which migrations share a link that was never measured. */
const UNMEASURED_BYTES_PER_SEC = 125e6;

export class DemandEstimator {
  readonly #rules: Cluster['rules'];
  readonly #hosts: ReadonlyMap<string, HostFacts>;
  readonly #guestProfileByVm = new Map<string, GuestProfile>();
  /** The rate to use for unmeasured links; 0 leaves them unknown. */
  readonly #assumedBytesPerSec: number;
  /** Hosts do not report the size of disks, and a held migration copies for as long as it lasts. */
  readonly #knowsLinkTimes: boolean;

  constructor({ hosts, rules }: Cluster, goal: PlanGoal) {
    this.#rules = rules;
    this.#hosts = new Map(hosts.map((host) => [host.name, host]));
    this.#assumedBytesPerSec = goal.assumedBytesPerSec ?? 0;
    const mayCopyDisks = (goal.disks ?? 'shared') !== 'shared' || goal.includesStopped === true;
    this.#knowsLinkTimes = !mayCopyDisks && !goal.hold && goal.cutoverAt === undefined;
    const migrationsOldestFirst = hosts
      .flatMap(({ moves: migrations }) => migrations)
      .sort((a, b) => b.ageMs - a.ageMs);
    for (const { vm, profile } of migrationsOldestFirst)
      if (profile) this.#guestProfileByVm.set(vm, profile);
  }

  /** For a migration that is not the plan's, and so may have any options. */
  demandOfOther(route: MigrationRoute): BandwidthDemand {
    return { ...this.demandOf(route), linkTimeMs: Number.POSITIVE_INFINITY };
  }

  demandOf(route: MigrationRoute): BandwidthDemand {
    const { vm, from, to } = route;
    const { priority, maxDowntimeMs } = this.#rules.get(vm) ?? NO_RULES;
    const { filledBytes, codecGain, dirtyBytesPerSec, hotBytes, fixedMs } =
      this.#guestProfileOf(route);
    const diskBytes = this.#hosts.get(from)?.vms.find(({ name }) => name === vm)?.diskBytes ?? 0;
    const hostUplinkBytesPerSec =
      this.#hosts.get(from)?.uplinkBytesPerSec || Number.POSITIVE_INFINITY;
    const link = this.#linkRateBetween(from, to);
    const copyingMs = (bytesPerSec: number): number | null =>
      estimateMigrationMs({
        bytes: filledBytes + diskBytes,
        bytesPerSec: bytesPerSec * codecGain,
        dirtiedBytesAfter: steadyDirtyModel(dirtyBytesPerSec, hotBytes),
        maxDowntimeMs: maxDowntimeMs ?? DEFAULT_DOWNTIME_MS,
      });
    const linkTimeMs = this.#knowsLinkTimes
      ? copyingMs(link?.bytesPerSec ?? UNMEASURED_BYTES_PER_SEC)
      : null;
    return {
      vm,
      from,
      to,
      weight: PRIORITY_WEIGHTS[priority],
      link,
      uplinkBytesPerSec: hostUplinkBytesPerSec * MIGRATION_UPLINK_FRACTION,
      minUsefulBytesPerSec: (2 * dirtyBytesPerSec) / codecGain,
      linkTimeMs: linkTimeMs ?? Number.POSITIVE_INFINITY,
      durationMs: (bytesPerSec) => {
        const ms = copyingMs(bytesPerSec);
        return ms === null ? null : ms + fixedMs;
      },
    };
  }

  /** The host's limit on concurrent migrations, incoming and outgoing together. */
  concurrentMigrationsMax(host: string): number {
    return this.#hosts.get(host)?.movesMax || Number.POSITIVE_INFINITY;
  }

  #linkRateBetween(from: string, to: string): LinkRate | null {
    const knownLink = this.#hosts.get(from)?.links.find(({ peer }) => peer === to) ?? null;
    const assumedBytesPerSec = this.#assumedBytesPerSec;
    const isRateUnmeasured =
      knownLink === null ||
      (knownLink.basis === 'limit' && assumedBytesPerSec < knownLink.bytesPerSec);
    if (assumedBytesPerSec === 0 || !isRateUnmeasured) return knownLink;
    return {
      peer: to,
      bytesPerSec: assumedBytesPerSec,
      lowBytesPerSec: assumedBytesPerSec,
      basis: 'assumed',
    };
  }

  #guestProfileOf({ vm, from, to }: MigrationRoute): GuestProfile {
    const host = this.#hosts.get(from);
    const facts = host?.vms.find(({ name }) => name === vm);
    const memoryBytes = facts?.memoryBytes ?? 0;
    const profile = this.#guestProfileByVm.get(vm) ?? {
      filledBytes: memoryBytes,
      codecGain: 1,
      dirtyBytesPerSec: 0,
      hotBytes: memoryBytes,
      fixedMs: SETUP_OVERHEAD_MS + SETUP_ROUND_TRIPS * (host?.roundTripsMs[to] ?? 0),
    };
    return { ...profile, dirtyBytesPerSec: facts?.dirtyBytesPerSec || profile.dirtyBytesPerSec };
  }
}

/** The rate of a migration that has the network to itself; infinite if no rate is known. */
export function uncontendedBytesPerSec({ link, uplinkBytesPerSec }: BandwidthDemand): number {
  return Math.min(link?.bytesPerSec ?? Number.POSITIVE_INFINITY, uplinkBytesPerSec);
}
