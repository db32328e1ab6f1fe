/**
 * The protocols that hosts speak with each other beside links, migrations and the log of the group. A new protocol is a
 * pure core, an actor, a `.proto` file of its own, and a line in `PROTOCOLS`.
 */
import type { HostFigures } from '../ports/group/host-record.ts';
import type { Notary } from '../ports/group/notary.ts';
import type { Ownership } from '../ports/group/ownership.ts';
import type { Random } from '../ports/random.ts';
import type { Storage } from '../ports/storage.ts';
import type { AppliedLog } from './consensus/applied-log.ts';
import type { ActorHost, ActorRef } from './host/system.ts';
import { membershipProtocol } from './membership/membership.ts';
import type { NodeView } from './node/view.ts';
import type { PeerNews } from './router.ts';
import { recordsProtocol } from './sync/records.ts';

export interface Protocol {
  /** The first part of the paths that its envelopes name. */
  readonly prefix: string;
  /** An envelope that finds the actor full is lost: a protocol sends again. */
  readonly spawn: (host: ActorHost, parts: ProtocolParts) => ActorRef<PeerNews>;
}

/** What a host gives to a protocol. */
export interface ProtocolParts {
  readonly self: string;
  readonly random: Random;
  readonly storage: Storage;
  readonly ownership: Ownership;
  readonly applied: Pick<AppliedLog, 'machine'>;
  readonly view: NodeView;
  readonly notary: Notary;
  readonly labels: Readonly<Record<string, string>>;
  readonly figures: () => HostFigures;
  readonly group: ProtocolGroup;
  readonly log: (fields: Readonly<Record<string, unknown>>, message: string) => void;
  /** `body` is a message of the protocol's own `.proto` file. Lost while no link to `peer` stands. */
  readonly send: (peer: string, body: Uint8Array) => void;
}

/** Of the hosts that the group's log has. */
export interface ProtocolGroup {
  /** How often this host has started, as it remembers durably. */
  readonly life: number;
  /** Empty until this host knows its group. */
  readonly hosts: () => readonly string[];
  readonly onHosts: (listener: () => void) => void;
  /** Those that this host has to reach at all times. */
  readonly neighboursAre: (hosts: readonly string[]) => void;
  /** The link to `peer` is opened, or stays for some seconds longer. */
  readonly needLink: (peer: string) => void;
  /** Lowers the reputation of `host` here, and accuses nobody. */
  readonly suspect: (host: string, reason: string) => void;
}

export const PROTOCOLS: readonly Protocol[] = [membershipProtocol, recordsProtocol];
