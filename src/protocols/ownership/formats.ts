/**
 * The rules of the replicated log in each data format. Every replica must give the same answers, so
 * a row never changes once it is released. A new rule needs a new row, and a mark in the nonce.
 *
 * The first rows stay although no peer is that old: every log begins in format 2, stored logs are
 * applied again at each start, and a host that is down holds its cluster at the format that it knew.
 */

import { EVENT_KINDS, type EventKind, FORMAT_6_EVENT_KINDS } from '../../ports/events.ts';
import { directoryIdOf, NONCE_MARKS } from './start-nonce.ts';

const { format2, format4, format5, format6, format7 } = NONCE_MARKS;

export interface DataFormat {
  readonly number: number;
  /** Whether the agent that logged this nonce at its start can apply these rules. */
  readonly isSupportedBy: (nonce: string) => boolean;
  /** Whether the cluster upgrades to it once every host supports it, or only at its first use. */
  readonly isAutomatic: boolean;
  /** Precedes the cluster's id in a snapshot. */
  readonly snapshotMark: string | null;
  /** The cluster has an id, binds each host to one data directory, and compares digests of its state. */
  readonly hasIdentity: boolean;
  /** The log records where each VM last ran, and which migrations copy its disks. */
  readonly hasHistories: boolean;
  /** The log holds the embedder's documents. */
  readonly hasCollections: boolean;
  /** The log records how each run of a VM ended, and so whether it should be restarted. */
  readonly hasWantedStates: boolean;
  /** The documents have the quotas of `quota.ts` in bytes, instead of a small one in characters. */
  readonly hasByteQuotas: boolean;
  /** Multiplies `OwnershipLimits.vms`. */
  readonly vmLimitFactor: number;
  /** The embedder's elections have leases. */
  readonly hasLeases: boolean;
  /** Several of the embedder's documents can change together. */
  readonly hasTransactions: boolean;
  /** A VM may be claimed once its host's lease has expired. */
  readonly hasHostLeases: boolean;
  /** The log keeps the cluster's history, and commands may have notes for it. */
  readonly hasEvents: boolean;
  readonly eventKinds: readonly EventKind[];
  /** A VM may register and migrate while it stays stopped. */
  readonly movesStoppedVms: boolean;
  /** A stop says whether its host has a process to end, which a failover then finishes. */
  readonly finishesStops: boolean;
  /** Any command may depend on a lease of the embedder's elections. */
  readonly hasGuards: boolean;
  /** Failover can be suspended, by an operator or by hosts that leave. */
  readonly hasSuspensions: boolean;
  /** The log knows each VM's epoch before its last, and so that no run came between the two. */
  readonly hasPreviousEpochs: boolean;
  /** Each cluster counts the embedder's changes from its own origin, and a document keeps its position. */
  readonly hasUniquePositions: boolean;
}

/** A log of format 1 has these rules too, but see `OwnershipMachine.votersBeforeFormat2`. */
export const FORMAT_2: DataFormat = {
  number: 2,
  isSupportedBy: (nonce) => nonce.startsWith(format2),
  isAutomatic: true,
  snapshotMark: null,
  hasIdentity: false,
  hasHistories: false,
  hasCollections: false,
  hasWantedStates: false,
  hasByteQuotas: false,
  vmLimitFactor: 1,
  hasLeases: false,
  hasTransactions: false,
  hasHostLeases: false,
  hasEvents: false,
  eventKinds: [],
  movesStoppedVms: false,
  finishesStops: false,
  hasGuards: false,
  hasSuspensions: false,
  hasPreviousEpochs: false,
  hasUniquePositions: false,
};

export const FORMAT_3: DataFormat = {
  ...FORMAT_2,
  number: 3,
  isSupportedBy: (nonce) => directoryIdOf(nonce) !== null,
  hasIdentity: true,
  hasHistories: true,
  hasCollections: true,
};

export const FORMAT_4: DataFormat = {
  ...FORMAT_3,
  number: 4,
  isSupportedBy: (nonce) => nonce.endsWith(format4),
  snapshotMark: '.v4',
  hasWantedStates: true,
  hasByteQuotas: true,
  vmLimitFactor: 2,
};

export const FORMAT_5: DataFormat = {
  ...FORMAT_4,
  number: 5,
  isSupportedBy: (nonce) => nonce.endsWith(format5 + format4),
  isAutomatic: false,
  snapshotMark: '.v5',
  hasLeases: true,
};

/** Follows format 4 or 5, whichever the cluster has. */
export const FORMAT_6: DataFormat = {
  ...FORMAT_5,
  number: 6,
  isSupportedBy: (nonce) => nonce.endsWith(format6 + format5 + format4),
  isAutomatic: true,
  snapshotMark: '.v6',
  hasTransactions: true,
  hasHostLeases: true,
  hasEvents: true,
  eventKinds: FORMAT_6_EVENT_KINDS,
  movesStoppedVms: true,
  finishesStops: true,
  hasGuards: true,
};

export const FORMAT_7: DataFormat = {
  ...FORMAT_6,
  number: 7,
  isSupportedBy: (nonce) => nonce.endsWith(format7 + format6 + format5 + format4),
  snapshotMark: '.v7',
  eventKinds: EVENT_KINDS,
  hasSuspensions: true,
  hasPreviousEpochs: true,
  hasUniquePositions: true,
};

export const FORMATS: readonly DataFormat[] = [
  FORMAT_2,
  FORMAT_3,
  FORMAT_4,
  FORMAT_5,
  FORMAT_6,
  FORMAT_7,
];
export const LATEST_FORMAT: DataFormat = FORMAT_7;
