/**
 * A placement problem in numeric form. VMs and hosts are indices, so that a search can evaluate a
 * million moves a second. It is built from the hosts' reports, or from the benchmark's machine
 * reassignment instances.
 */

export interface PlacementModel {
  readonly resources: readonly Resource[];
  readonly hosts: readonly PlacementModelHost[];
  readonly vms: readonly PlacementModelVm[];
  readonly affinities: readonly AffinityConstraint[];
  readonly balances: readonly ResourceBalanceRule[];
  readonly migrationCosts: MigrationCosts;
}

export interface Resource {
  /**
   * True for a resource, such as memory, that a migrating VM occupies on both hosts until all
   * migrations are over.
   */
  readonly isTransient: boolean;
  /** The cost of each unit that a host uses above its overload threshold. */
  readonly overloadWeight: number;
}

/** A host's hard limit (`capacity`) and overload threshold (`overloadThresholds`) for each resource. */
export interface PlacementModelHost {
  readonly capacity: readonly number[];
  readonly overloadThresholds: readonly number[];
}

export interface PlacementModelVm {
  /** The VM's host before any move. */
  readonly host: number;
  readonly needs: readonly number[];
  readonly moveCost: number;
  /**
   * 1 for each host that may run the VM; null allows all. VMs with the same requirements share one
   * array.
   */
  readonly allowed: Uint8Array | null;
  /**
   * The index of the service (a group of VMs) that this VM belongs to. A plan costs extra if it
   * migrates many VMs of one service.
   */
  readonly service: number;
}

/** An affinity rule: it constrains where a group of VMs may run relative to each other. */
export type AffinityConstraint = {
  /** Indices of VMs, without repetition. */
  readonly members: readonly number[];
  /** The zone of each host. Depending on the rule, a zone is a host, a rack or a site. */
  readonly zones: Int32Array;
} & (
  | { readonly type: 'apart'; readonly membersPerZoneMax: number }
  | { readonly type: 'together' }
  /** The members span at least `zonesMin` zones, or a zone each if there are fewer members. */
  | { readonly type: 'spread'; readonly zonesMin: number }
  /** Every zone that holds a VM of `members` must also hold a VM of `others`. */
  | { readonly type: 'near'; readonly others: readonly number[] }
);

/**
 * Penalises an imbalance between two resources. A host should have `target` free units of `of` for
 * each free unit of `against`; each missing unit costs `weight`.
 */
export interface ResourceBalanceRule {
  readonly against: number;
  readonly of: number;
  readonly target: number;
  readonly weight: number;
}

export interface MigrationCosts {
  readonly vmMoveCostWeight: number;
  /**
   * This cost is multiplied by the largest number of VMs that are migrated from any one service (a
   * group of VMs).
   */
  readonly mostMigratedServiceWeight: number;
  /** An extra cost for each pair of source and destination host; null for none. */
  readonly byHostPair: readonly (readonly number[])[] | null;
}
