/**
 * An engine orders the commands of one era: Raft or PBFT. The layers above this interface, from the
 * owner to the migrations, know neither protocol.
 */
import type { dwcp } from '#wire';
import type { Random } from '../../ports/random.ts';
import type { Storage } from '../../ports/storage.ts';
import type { SnapshotDigest } from '../../protocols/consensus/application.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { FlagChoices } from '../rollout/choices.ts';
import type { AppliedLog } from './applied-log.ts';
import type { ReplicaCommand } from './messages.ts';
import type { OwnerSeat } from './owner-records.ts';

/** Opens what the host keeps of the era. Nothing is said to any peer before `spawn`. `Own` is what this engine alone needs. */
export type Engine<Own> = (
  parts: EngineParts & Own,
  place: EraPlace,
  done: Completion<OpenedEngine>,
) => void;

export interface OpenedEngine {
  /** Whether `machine` means an earlier host, with another data directory, where it names this one. */
  readonly isOfNamesake: (machine: OwnershipMachine) => boolean;
  /** The number under which this host has a replica from the start; null if it has none. */
  readonly number: number | null;
  /** Null where this host has no part in the era. */
  readonly spawn: (wiring: EngineWiring) => ActorRef<ReplicaCommand> | null;
}

export interface EngineParts {
  readonly host: string;
  readonly storage: Storage;
  readonly random: Random;
  readonly digest: SnapshotDigest;
  /** Absent: every flag is on. */
  readonly flags?: Pick<FlagChoices, 'isOn'>;
}

/** Where a host stands when an era begins. */
export interface EraPlace {
  /** Empty while the host has not heard of its group. */
  readonly founders: readonly string[];
  /** The first state of the era. */
  readonly first: OwnershipMachine;
  /** The number of an earlier host of this name, if `first` tells of one. */
  readonly namesake: number | null;
  /** A seat that Raft gave to this host during the era. */
  readonly seat: OwnerSeat | null;
}

export interface EngineWiring {
  /** Actors that are spawned here stop with the era. */
  readonly actors: Pick<ActorHost, 'spawn' | 'stop'>;
  readonly log: AppliedLog;
  /** Of this start of the agent. */
  readonly nonce: string;
  readonly electionMs: number;
  /** Reaches the peer's engine of the same era only. */
  readonly send: (peer: string, envelope: dwcp.IEnvelope) => void;
  readonly report: (fields: Readonly<Record<string, unknown>>, message: string) => void;
  readonly onSuspicion: (host: string, reason: string) => void;
  /** The engine has tried to store the evidence by then. */
  readonly onConviction: (conviction: Conviction) => void;
  readonly onHalt: (error: DwcpError) => void;
}

/** A host that is proven to have lied. */
export interface Conviction {
  readonly accused: string;
  readonly offence: string;
}

/** The length of the digest in a group's name. */
const GROUP_DIGITS = 16;

/**
 * The name in consensus messages and in the log's files. It comes from the initial voters' names, so a second bootstrap
 * repeats it: `protocols/consensus/introduction.ts` keeps such clusters apart.
 */
export function groupOf(founders: readonly string[], digest: SnapshotDigest): string {
  const name = digest(new TextEncoder().encode(founders.join('\n')));
  return `owners-${name.slice(0, GROUP_DIGITS)}`;
}
