/** Stored records that identify this host's data directory and the cluster that it belongs to. */
import { z } from 'zod';
import type { Storage } from '../../ports/storage.ts';
import type { EraAndIndex } from '../../protocols/consensus/digests.ts';
import type { ClusterIntroduction } from '../../protocols/ownership/introduction.ts';
import type { PastAgentStart } from '../../protocols/ownership/start-verdict.ts';
import type { Completion, DwcpError } from '../../util/errors.ts';
import { decodeIntroduction, encodeIntroduction } from './cluster-wire.ts';
import { corruptRecordError, encodeJsonRecord, type OwnerRecordReader } from './record-fields.ts';

export interface StoredClusterState {
  readonly introduction: ClusterIntroduction;
  readonly history: readonly PastAgentStart[];
  readonly divergedAt: EraAndIndex | null;
}

const directorySchema = z.object({
  id: z.string().optional(),
  /** The past starts of the agent. `life` is the boot count. */
  history: z.array(z.object({ life: z.int(), nonce: z.string() })).default([]),
});

const divergedAtSchema = z.object({ era: z.int(), index: z.int() });

const DATA_DIRECTORY_RECORD_KEY = 'owner/directory';
const CLUSTER_INTRODUCTION_KEY = 'owner/cluster';
const DIVERGED_AT_KEY = 'owner/outvoted';
/**
 * How many agent starts a data directory remembers. Peers' reports are compared with this history
 * to detect a directory restored from a backup. A copy that is started more often than this without
 * contacting a peer goes undetected.
 */
const START_HISTORY_MAX = 256;

/**
 * Reads what the data directory has stored about itself and its cluster. A directory without an id
 * gets one from `newDirectoryId`. Throws `ERR_DWCP_CORRUPT` if a record is unreadable.
 */
export function readStoredClusterState(
  records: OwnerRecordReader,
  newDirectoryId: () => string,
): StoredClusterState {
  const { id = newDirectoryId(), history = [] } =
    records.json(DATA_DIRECTORY_RECORD_KEY, directorySchema) ?? {};
  const bytes = records.bytes(CLUSTER_INTRODUCTION_KEY);
  const introduction = bytes === null ? { identity: null, starts: [] } : decodeIntroduction(bytes);
  if (introduction === null) throw corruptRecordError(CLUSTER_INTRODUCTION_KEY);
  const divergedAt = records.json(DIVERGED_AT_KEY, divergedAtSchema);
  const starts = history.map(({ life, nonce }) => ({ bootCount: life, nonce }));
  return { introduction: { ...introduction, directoryId: id }, history: starts, divergedAt };
}

/**
 * Adds an agent start to the history. It replaces any start with the same or a higher boot count,
 * which exists if the log rejected the previous start and its count was reused.
 */
export function withAgentStart(
  clusterState: StoredClusterState,
  start: PastAgentStart,
): StoredClusterState {
  const earlierStarts = clusterState.history.filter(({ bootCount }) => bootCount < start.bootCount);
  return { ...clusterState, history: [...earlierStarts, start].slice(-START_HISTORY_MAX) };
}

export function storeDirectoryRecord(
  storage: Storage,
  { introduction, history }: StoredClusterState,
  done: Completion<void>,
): void {
  const stored = history.map(({ bootCount, nonce }) => ({ life: bootCount, nonce }));
  storage.put(
    DATA_DIRECTORY_RECORD_KEY,
    encodeJsonRecord({ id: introduction.directoryId, history: stored }),
    done,
  );
}

export function storeDivergedAt(
  storage: Storage,
  at: EraAndIndex | null,
  done: Completion<void>,
): void {
  if (at === null) storage.remove(DIVERGED_AT_KEY, done);
  else storage.put(DIVERGED_AT_KEY, encodeJsonRecord(at), done);
}

/**
 * Stores this host's introduction (the cluster identity and agent starts that it reports to peers)
 * on disk. Runs one write at a time, and keeps only the newest value while a write is running.
 */
export class OwnIntroductionStore {
  readonly #storage: Storage;
  readonly #onFailure: (error: DwcpError) => void;
  #queuedIntroduction: ClusterIntroduction | null = null;
  #isWriting = false;

  constructor(storage: Storage, onFailure: (error: DwcpError) => void) {
    this.#storage = storage;
    this.#onFailure = onFailure;
  }

  store(introduction: ClusterIntroduction): void {
    this.#queuedIntroduction = this.#isWriting ? introduction : null;
    if (this.#isWriting) return;
    this.#isWriting = true;
    this.#storage.put(CLUSTER_INTRODUCTION_KEY, encodeIntroduction(introduction), (outcome) => {
      this.#isWriting = false;
      if (!outcome.ok) this.#onFailure(outcome.error);
      if (this.#queuedIntroduction !== null) this.store(this.#queuedIntroduction);
    });
  }
}
