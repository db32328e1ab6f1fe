import type { OpenedPbftLog } from '../../ports/group/pbft-log.ts';
import type { Signatures, VoterCard } from '../../ports/group/signatures.ts';
import type { AuthoredApplication } from '../../protocols/consensus/application.ts';
import type { Signer } from '../../protocols/consensus/hand-over.ts';
import type { Era } from '../../protocols/ownership/types.ts';
import type { PbftLimits, PbftTiming, Signed } from '../../protocols/pbft/types.ts';
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { ReplicaStatus } from '../consensus/messages.ts';

export interface PbftReplicaOptions {
  /** Tells groups apart: `[A-Za-z0-9._-]{1,64}`. */
  readonly group: string;
  readonly self: string;
  /** The hosts that vote; the same set everywhere. */
  readonly members: readonly string[];
  /** The log gives the keys after the first era. `cards` also covers hosts without a vote. */
  readonly era?: Pick<Era, 'number' | 'cards'>;
  /** Above that of every earlier start on this data directory. */
  readonly life: number;
  readonly log: OpenedPbftLog;
  readonly keyring: Keyring;
  /** Lower-case hex of SHA-256. */
  readonly digest: (data: Uint8Array) => string;
  /** Executed in this actor's turns, and empty when it is given. */
  readonly application: AuthoredApplication;
  /** Sends to a peer of the group. The body is lost while there is no link. */
  readonly send: (peer: string, body: Uint8Array) => void;
  readonly timing?: Partial<PbftTiming>;
  readonly limits?: Partial<PbftLimits>;
  readonly onStatus?: (status: ReplicaStatus) => void;
  readonly onApplied?: (appliedIndex: number) => void;
  readonly onEvidence?: (evidence: Evidence) => void;
  /** The data directory is an old copy, and the member has stopped. */
  readonly onHalt?: (error: DwcpError) => void;
  readonly onSuspicion?: (host: string, reason: string) => void;
  readonly report?: (fields: Readonly<Record<string, unknown>>, message: string) => void;
}

/** The parts of a host that PBFT and the change to PBFT need. */
export interface PbftParts {
  /** The same keys at every call. The first call on a data directory makes them, under the name `group`. */
  readonly openKeys: (group: string, done: Completion<OpenedKeys>) => void;
  readonly openLog: (era: number, done: Completion<OpenedPbftLog>) => void;
  /** Unix time, for people: when an era began. */
  readonly dateMs: () => number;
}

export interface OpenedKeys extends Pick<PbftReplicaOptions, 'keyring' | 'life'> {
  /** The bodies that are sent to `peer`: `body` itself, unless a liar is demonstrated. */
  readonly tampered: (peer: string, body: Uint8Array) => readonly Uint8Array[];
}

/** The keys of the group: this host's own, and what it knows of the others'. */
export interface Keyring extends Signer {
  /** This host's own card. */
  readonly own: VoterCard;
  /** The founders, by name, once they are known; a group has the same ones for good. */
  readonly founders: readonly VoterCard[] | null;
  /** Null when the card is one of that node for this group; else what is wrong. */
  problemOf(card: VoterCard): string | null;
  found(cards: readonly VoterCard[], done: Completion<void>): void;
  signatures(cards: readonly VoterCard[]): Signatures;
}

/** The fixed terms of an era: the group's name, all keys, and the rules that members enforce. */
export interface Genesis {
  readonly group: string;
  readonly era: number;
  /** The voters of the era, by name. */
  readonly founders: readonly VoterCard[];
  readonly checkpointEvery: number;
  readonly window: number;
}

/** Enough for anybody with the authority's certificate to see who lied. */
export interface Evidence {
  readonly genesis: Genesis;
  readonly accused: string;
  readonly offence: string;
  readonly proof: readonly Signed[];
}
