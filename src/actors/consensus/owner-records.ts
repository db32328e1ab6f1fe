/**
 * Stored records of this host's cluster membership: the initial voters, whether the host joined
 * later and has a replica, and the boot count of its data directory.
 */

import { z } from 'zod';
import type { Random } from '../../ports/random.ts';
import type { Storage, StoredRecord } from '../../ports/storage.ts';
import { FORMATS } from '../../protocols/ownership/formats.ts';
import {
  buildStartNonce,
  DIRECTORY_ID_BYTES,
  NONCE_BYTES,
} from '../../protocols/ownership/start-nonce.ts';
import { FORMER_CLUSTER_KEY } from '../../storage/forget-cluster.ts';
import { type Completion, type DwcpError, succeeded } from '../../util/errors.ts';
import { KEEP_OLD_DATA_DIRECTORY_HINT } from '../../util/hints.ts';
import type { Parsed } from '../../util/input/json.ts';
import { call, type Steps } from '../../util/steps.ts';
import { randomHex } from '../ids.ts';
import { RejoinNeededError } from './cluster-errors.ts';
import {
  readStoredClusterState,
  type StoredClusterState,
  storeDirectoryRecord,
  withAgentStart,
} from './cluster-records.ts';
import { decodeIntroduction } from './cluster-wire.ts';
import { corruptRecordError, encodeJsonRecord, OwnerRecordReader } from './record-fields.ts';

/** One start of the agent; see `begin` in `ports/ownership/types.ts`. */
export interface AgentBoot {
  readonly bootCount: number;
  readonly nonce: string;
}

export interface StoredMembership {
  /** The initial voters. Null until this host has learned about its cluster. */
  readonly initialVoters: readonly string[] | null;
  /**
   * Whether this data directory took part in bootstrapping the cluster. The host name alone does
   * not show that, because a host that joined later may reuse an initial voter's name.
   */
  readonly isInitialVoter: boolean;
  /** This host is an initial voter, or the log has accepted its join. */
  readonly isJoined: boolean;
  /**
   * The log position at which this host joined. Null for an initial voter, and if the host joined
   * before that was stored.
   */
  readonly joinedAt: EraLogPosition | null;
  /**
   * This host's replica number, under which its log is stored. Set only if the host became a voter
   * after the cluster was bootstrapped.
   */
  readonly replicaIdentity: StoredReplicaIdentity | null;
  readonly cluster: StoredClusterState;
  /** An operator ran `dwcp host rejoin`, and the host has not finished that yet. */
  readonly isRejoining: boolean;
  /** While it rejoins: the identity of the cluster that it was in, if that is known. */
  readonly formerIdentity?: string | null;
  /** The cluster was recovered without this host. */
  readonly isExcluded: boolean;
}

export interface EraLogPosition {
  readonly era: number;
  readonly index: number;
}

const replicaIdentitySchema = z.object({
  /**
   * The era in which this replica number is valid. An era is a period with one consensus engine and
   * one log. Absent means the first era.
   */
  era: z.int().exactOptional(),
  number: z.int(),
  /**
   * The other hosts' replica numbers when this host became a voter. The replica uses them to
   * address its peers until it has received the log.
   */
  hosts: z.array(z.object({ host: z.string(), number: z.int() })),
});

export type StoredReplicaIdentity = Parsed<typeof replicaIdentitySchema>;

const INITIAL_VOTERS_KEY = 'owner/founders';
const JOINED_KEY = 'owner/joined';
const REPLICA_IDENTITY_KEY = 'owner/seat';
const HOST_DISMISSED_KEY = 'owner/dismissed';
const EXCLUDED_KEY = 'owner/excluded';
export const REJOIN_KEY = 'owner/rejoin';
const BOOT_KEY = 'owner/life';
/**
 * The markers stored in the `voters` field instead of the list of initial voters. A release that
 * lacks the format cannot parse its marker, and so refuses the data directory.
 */
const FORMAT_BY_MARKER: ReadonlyMap<unknown, number> = new Map(
  FORMATS.map(({ number }) => [`data format ${number}`, number]),
);

/** A record that says something by its presence. */
const markerSchema = z.looseObject({});
const votersSchema = z.array(z.string()).nullable().default(null);
const bootSchema = z.object({ life: z.int().min(0).default(0) });

export interface OwnerRecordsOptions {
  readonly storage: Storage;
  readonly random: Random;
  readonly host: string;
  /**
   * The sorted initial voters to bootstrap with, or null to join. Ignored if a cluster is stored.
   */
  readonly voters: readonly string[] | null;
}

/** Durably increments the boot count. Fails if this host was removed from its cluster. */
export function* recordAgentBoot(
  options: OwnerRecordsOptions,
): Steps<AgentBoot & StoredMembership> {
  const { storage, random, host, voters } = options;
  const records = yield* call<readonly StoredRecord[]>((done) => storage.list('owner/', done));
  const { bootCount, isDismissed, ...membership } = parseOwnerState(
    new OwnerRecordReader(records),
    options,
  );
  if (isDismissed) throw hostRemovedError(host);
  if (membership.initialVoters === null && voters !== null && !membership.isRejoining) {
    yield* call<void>((done) =>
      storage.put(INITIAL_VOTERS_KEY, encodeJsonRecord({ voters }), done),
    );
    return yield* recordAgentBoot(options);
  }
  const nonce = buildStartNonce(
    membership.cluster.introduction.directoryId,
    randomHex(random, NONCE_BYTES),
  );
  const nextBoot = { bootCount: bootCount + 1, nonce };
  const cluster = withAgentStart(membership.cluster, nextBoot);
  yield* call<void>((done) => storeDirectoryRecord(storage, cluster, done));
  yield* call<void>((done) => storeBoot(storage, nextBoot, done));
  return { ...nextBoot, ...membership, cluster };
}

/**
 * Lowers the stored count of agent starts again after the cluster rejected this start. The cluster
 * detects a cloned data directory by its lower count, so a clone must not be able to overtake the
 * original by starting repeatedly.
 */
export function rollBackBootCount(
  storage: Storage,
  { bootCount, nonce }: AgentBoot,
  done: Completion<void>,
): void {
  storeBoot(storage, { bootCount: bootCount - 1, nonce }, done);
}

/** Stores the initial voters that a joining host has learned from the cluster. */
export function storeInitialVoters(
  storage: Storage,
  voters: readonly string[],
  done: Completion<void>,
): void {
  storage.put(INITIAL_VOTERS_KEY, encodeJsonRecord({ voters, isHeard: true }), done);
}

/** Marks the data directory, so that a release without this format refuses it instead of misreading the log. */
export function storeDataFormat(storage: Storage, format: number, done: Completion<void>): void {
  storage.list(INITIAL_VOTERS_KEY, (listing) => {
    if (!listing.ok) return done(listing);
    // The record cannot be corrupt: it was parsed at startup, or we have written it since.
    const { voters, ...rest } =
      new OwnerRecordReader(listing.value).json(INITIAL_VOTERS_KEY, markerSchema) ?? {};
    if ((FORMAT_BY_MARKER.get(voters) ?? 0) >= format) return done(succeeded(undefined));
    const recordWithFormatMarker = { founders: voters, ...rest, voters: `data format ${format}` };
    storage.put(INITIAL_VOTERS_KEY, encodeJsonRecord(recordWithFormatMarker), done);
  });
}

export function storeJoinPosition(
  storage: Storage,
  at: EraLogPosition,
  done: Completion<void>,
): void {
  storage.put(JOINED_KEY, encodeJsonRecord(at), done);
}

export function saveReplicaIdentity(
  storage: Storage,
  replicaIdentity: StoredReplicaIdentity,
  done: Completion<void>,
): void {
  storage.put(REPLICA_IDENTITY_KEY, encodeJsonRecord(replicaIdentity), done);
}

export function storeDismissedMarker(storage: Storage, done: Completion<void>): void {
  storage.put(HOST_DISMISSED_KEY, encodeJsonRecord({}), done);
}

export function storeExcludedMarker(storage: Storage, done: Completion<void>): void {
  storage.put(EXCLUDED_KEY, encodeJsonRecord({}), done);
}

function storeBoot(
  storage: Storage,
  { bootCount, nonce }: AgentBoot,
  done: Completion<void>,
): void {
  storage.put(BOOT_KEY, encodeJsonRecord({ life: bootCount, nonce }), done);
}

interface StoredOwnerState extends StoredMembership {
  readonly bootCount: number;
  readonly isDismissed: boolean;
}

function parseOwnerState(
  records: OwnerRecordReader,
  { host, random }: OwnerRecordsOptions,
): StoredOwnerState {
  const isStored = (key: string): boolean => records.json(key, markerSchema) !== null;
  const { voters, founders, isHeard } = records.json(INITIAL_VOTERS_KEY, markerSchema) ?? {};
  const initialVoters = votersSchema.safeParse(
    FORMAT_BY_MARKER.has(voters) ? founders : voters,
  ).data;
  if (initialVoters === undefined) throw corruptRecordError(INITIAL_VOTERS_KEY);
  const joined = records.json(JOINED_KEY, markerSchema);
  const hasJoined = joined !== null;
  const { era, index } = joined ?? {};
  const isInitialVoter = initialVoters?.includes(host) === true && !hasJoined && isHeard !== true;
  const isRejoining = isStored(REJOIN_KEY);
  const formerClusterRecord = isRejoining ? records.bytes(FORMER_CLUSTER_KEY) : null;
  return {
    initialVoters,
    bootCount: records.json(BOOT_KEY, bootSchema)?.life ?? 0,
    replicaIdentity: records.json(REPLICA_IDENTITY_KEY, replicaIdentitySchema),
    isInitialVoter,
    isJoined: isInitialVoter || hasJoined,
    joinedAt: typeof era === 'number' && typeof index === 'number' ? { era, index } : null,
    isRejoining,
    ...(formerClusterRecord && {
      formerIdentity: decodeIntroduction(formerClusterRecord)?.identity ?? null,
    }),
    isExcluded: isStored(EXCLUDED_KEY),
    isDismissed: isStored(HOST_DISMISSED_KEY),
    cluster: readStoredClusterState(records, () => randomHex(random, DIRECTORY_ID_BYTES)),
  };
}

export function hostRemovedError(host: string): DwcpError {
  return new RejoinNeededError(
    'ERR_DWCP_CONFIG',
    `"${host}" was removed from its group (the cluster of dwcp hosts), so its agent can no longer take part in it`,
    {
      hint: `To let it join again, run "dwcp host rejoin" on it, or start it with an empty data directory. ${KEEP_OLD_DATA_DIRECTORY_HINT}`,
    },
  );
}
