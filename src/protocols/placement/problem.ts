/**
 * A placement problem in numbers: VMs and hosts by index, so that a search judges a million moves a second. What a group's
 * hosts say of themselves becomes one, and so do the reassignment instances of the benchmark.
 */

export interface Problem {
  readonly resources: readonly Resource[];
  readonly hosts: readonly ProblemHost[];
  readonly vms: readonly ProblemVm[];
  readonly ties: readonly Tie[];
  readonly balances: readonly Balance[];
  readonly moveCosts: MoveCosts;
}

export interface Resource {
  /** A VM that moves has it on both hosts, until every move is over. */
  readonly isTransient: boolean;
  /** The cost of each unit above a host's safety level. */
  readonly loadWeight: number;
}

/** Both lists have an entry for each resource. */
export interface ProblemHost {
  readonly capacity: readonly number[];
  readonly safety: readonly number[];
}

export interface ProblemVm {
  /** The VM's host before any move. */
  readonly host: number;
  readonly needs: readonly number[];
  readonly moveCost: number;
  /** 1 for each host that may have it; null: any may. Shared by VMs that ask for the same. */
  readonly allowed: Uint8Array | null;
  /** VMs that are one service: moving many of one costs. */
  readonly service: number;
}

/** A rule about where the VMs of a group are in relation to each other. */
export type Tie = {
  /** Indices of VMs, without repetition. */
  readonly members: readonly number[];
  /** For each host, in which zone it lies: itself, its rack, its site. */
  readonly zones: Int32Array;
} & (
  | { readonly type: 'apart'; readonly most: number }
  | { readonly type: 'together' }
  /** The members span at least `least` zones, or a zone each if there are fewer members. */
  | { readonly type: 'spread'; readonly least: number }
  /** Each zone that has a member has one of `others` too. */
  | { readonly type: 'near'; readonly others: readonly number[] }
);

/** Costs `weight` for each unit that a host has less of `of` than `target` times what is free of `against`. */
export interface Balance {
  readonly against: number;
  readonly of: number;
  readonly target: number;
  readonly weight: number;
}

export interface MoveCosts {
  readonly perVm: number;
  /** For the service of which most VMs moved, each. */
  readonly perService: number;
  /** From host to host, on top; null: none. */
  readonly between: readonly (readonly number[])[] | null;
}
