import type { Signatures } from '../../ports/group/signatures.ts';
import type { Era, VoterKey } from '../../ports/ownership/types.ts';
import type { SignedCommandApplication } from '../../protocols/consensus/application.ts';
import type { Signer } from '../../protocols/consensus/hand-over.ts';
import type { OpenedPbftLog } from '../../protocols/pbft/log-storage.ts';
import type { PbftLimits, PbftTiming, SignedStatement } from '../../protocols/pbft/types.ts';
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { ReplicaStatus } from '../consensus/messages.ts';

export interface PbftReplicaOptions {
  /** The consensus group's name: `[A-Za-z0-9._-]{1,64}`. */
  readonly group: string;
  readonly self: string;
  /** The hosts that vote; the same set everywhere. */
  readonly members: readonly string[];
  /**
   * The number (era) of this replicated log, and all hosts' keys, including non-voters'. Absent for
   * a cluster's first log, where the replicas exchange their keys at bootstrap instead.
   */
  readonly era?: Pick<Era, 'number' | 'voterKeys'>;
  /** The boot count. Must be higher than at any earlier start on this data directory. */
  readonly bootCount: number;
  readonly log: OpenedPbftLog;
  readonly keyring: Keyring;
  /** Lower-case hex of SHA-256. */
  readonly digest: (data: Uint8Array) => string;
  /** The state machine. It must be empty initially, and runs inside this actor. */
  readonly application: SignedCommandApplication;
  /** Sends to a peer. The message is dropped if the link is down. */
  readonly send: (peer: string, body: Uint8Array) => void;
  readonly timing?: Partial<PbftTiming>;
  readonly limits?: Partial<PbftLimits>;
  readonly onStatus?: (status: ReplicaStatus) => void;
  readonly onApplied?: (appliedIndex: number) => void;
  readonly onEvidence?: (evidence: Evidence) => void;
  /**
   * Called when the replica has stopped because its data directory is outdated, such as a restored
   * backup.
   */
  readonly onHalt?: (error: DwcpError) => void;
  readonly onSuspicion?: (host: string, reason: string) => void;
  readonly report?: (fields: Readonly<Record<string, unknown>>, message: string) => void;
}

/** The dependencies needed to run PBFT or to switch to it. */
export interface PbftDependencies {
  /**
   * Loads this host's voting keys, generating them for `group` on first use of the data directory.
   * Every later call returns the same keys.
   */
  readonly openKeys: (group: string, done: Completion<OpenedKeys>) => void;
  readonly openLog: (era: number, done: Completion<OpenedPbftLog>) => void;
  /** Unix time, used only to display when the cluster switched to a new replicated log. */
  readonly dateMs: () => number;
}

export interface OpenedKeys extends Pick<PbftReplicaOptions, 'keyring' | 'bootCount'> {
  /** The messages to send to `peer`: just `body`, except when demonstrating a Byzantine host. */
  readonly tamperMessage: (peer: string, body: Uint8Array) => readonly Uint8Array[];
}

/** This host's voting key, and the other hosts' keys that it knows. */
export interface Keyring extends Signer {
  /** This host's certified public key. */
  readonly ownVoterKey: VoterKey;
  /** The initial voters' keys, sorted by name, or null until known. They never change. */
  readonly initialVoters: readonly VoterKey[] | null;
  /** Why the key is not validly certified for its host, or null if it is. */
  problemOf(voterKey: VoterKey): string | null;
  storeInitialVoters(voterKeys: readonly VoterKey[], done: Completion<void>): void;
  signatures(voterKeys: readonly VoterKey[]): Signatures;
}

/**
 * The parameters that are fixed for the lifetime of one PBFT log (an era): the group's name, the
 * voters' keys, and the protocol limits.
 */
export interface Genesis {
  readonly group: string;
  readonly era: number;
  /** The voters' keys, sorted by host name. The field name is part of the evidence file format. */
  readonly founders: readonly VoterKey[];
  readonly checkpointEvery: number;
  readonly window: number;
}

/** Signed proof that a host is faulty, which anyone with the CA certificate can verify. */
export interface Evidence {
  readonly genesis: Genesis;
  readonly accused: string;
  readonly offence: string;
  readonly proof: readonly SignedStatement[];
}
