/**
 * The interface to a consensus engine (Raft or PBFT), which orders the commands of the replicated
 * log. An era is the period during which one engine instance runs. The layers above this interface
 * do not depend on either protocol.
 */

import type { dwcp } from '#wire';
import type { Random } from '../../ports/random.ts';
import type { Storage } from '../../ports/storage.ts';
import type { SnapshotHasher } from '../../protocols/consensus/application.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { MigrationFlagTracker } from '../view/migration-flag-tracker.ts';
import type { AppliedLog } from './applied-log.ts';
import type { ReplicaCommand } from './messages.ts';
import type { StoredReplicaIdentity } from './owner-records.ts';

/**
 * Opens this host's stored state for an era. Sends nothing to peers until `spawn` is called. `Own`
 * holds the dependencies that are specific to the engine.
 */
export type Engine<Own> = (
  dependencies: EngineDependencies & Own,
  membership: EraMembership,
  done: Completion<OpenedEngine>,
) => void;

export interface OpenedEngine {
  /**
   * Whether the record under this host's name in `machine` belongs to an earlier host that had the
   * same name but another data directory.
   */
  readonly listsEarlierSameNameHost: (machine: OwnershipMachine) => boolean;
  /** This host's replica number when the log was started, or null if it has no replica. */
  readonly replicaNumber: number | null;
  /**
   * Starts this host's replica. Returns null if this host takes no part in this log's consensus.
   */
  readonly spawn: (wiring: EngineWiring) => ActorRef<ReplicaCommand> | null;
}

export interface EngineDependencies {
  readonly host: string;
  readonly storage: Storage;
  readonly random: Random;
  readonly digest: SnapshotHasher;
  /** Feature flags. If absent, every flag is on. */
  readonly flags?: Pick<MigrationFlagTracker, 'isOn'>;
}

/**
 * What a consensus engine needs to know about this host and its cluster when it opens the log for
 * an era (a period with one engine and one log).
 */
export interface EraMembership {
  /** The cluster's initial voters. Empty until this host has learned about its cluster. */
  readonly initialVoters: readonly string[];
  /** The replicated state from which this log starts. */
  readonly initialState: OwnershipMachine;
  /**
   * The replica number of an earlier host with the same name as this host, if the log's initial
   * state (`initialState`) lists such a host.
   */
  readonly namesakeReplicaNumber: number | null;
  /**
   * This host's stored replica number, if it became a Raft voter or learner after the era began.
   */
  readonly replicaIdentity: StoredReplicaIdentity | null;
}

export interface EngineWiring {
  /** Spawns the engine's actors. They are all stopped when the engine is replaced. */
  readonly actors: Pick<ActorHost, 'spawn' | 'stop'>;
  readonly log: AppliedLog;
  /** A random value that identifies this start of the agent. */
  readonly nonce: string;
  readonly electionMs: number;
  /**
   * Sends a message to the peer's consensus engine. The message is delivered only if both hosts are
   * on the same log; the cluster starts a new log when it changes its engine or its PBFT voters.
   */
  readonly send: (peer: string, envelope: dwcp.IEnvelope) => void;
  readonly report: (fields: Readonly<Record<string, unknown>>, message: string) => void;
  readonly onSuspicion: (host: string, reason: string) => void;
  /** Reports a host that signed evidence proves faulty, after trying to store that evidence. */
  readonly onConviction: (conviction: Conviction) => void;
  readonly onHalt: (error: DwcpError) => void;
}

/** A host that signed evidence proves to be faulty. */
export interface Conviction {
  readonly accused: string;
  readonly offence: string;
}

/** How many hex digits of the digest go into the consensus group's name. */
const GROUP_NAME_HEX_DIGITS = 16;

/**
 * The consensus group's name, used in messages and log files. It is derived from the initial
 * voters' names, so two clusters that were bootstrapped with the same host names share it.
 * `protocols/ownership/introduction.ts` tells such clusters apart.
 */
export function consensusGroupNameOf(
  initialVoters: readonly string[],
  digest: SnapshotHasher,
): string {
  const name = digest(new TextEncoder().encode(initialVoters.join('\n')));
  return `owners-${name.slice(0, GROUP_NAME_HEX_DIGITS)}`;
}
