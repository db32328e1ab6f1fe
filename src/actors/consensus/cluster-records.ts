/** Stored records that identify this host's data directory and the cluster that it belongs to. */
import type { Storage } from '../../ports/storage.ts';
import type { LogPoint } from '../../protocols/consensus/digests.ts';
import type { Introduction } from '../../protocols/consensus/introduction.ts';
import type { PastStart } from '../../protocols/consensus/start-verdict.ts';
import type { Completion, DwcpError } from '../../util/errors.ts';
import { decodeIntroduction, encodeIntroduction } from './cluster-wire.ts';
import { damaged, encode, type Records } from './record-fields.ts';

export interface ClusterMemory {
  readonly known: Introduction;
  readonly history: readonly PastStart[];
  readonly outvotedAt: LogPoint | null;
}

/** One past start of the agent, as stored on disk. `life` is its boot count. */
interface StoredStart {
  readonly life: number;
  readonly nonce: string;
}

const DIRECTORY_KEY = 'owner/directory';
const CLUSTER_KEY = 'owner/cluster';
const OUTVOTED_KEY = 'owner/outvoted';
/**
 * How many agent starts a data directory remembers. Peers' reports are compared with this history
 * to detect a directory restored from a backup. A copy that is started more often than this without
 * contacting a peer goes undetected.
 */
const HISTORY_MAX = 256;

/**
 * Reads what the data directory has stored about itself and its cluster. A directory without an id
 * gets one from `newId`. Throws `ERR_DWCP_CORRUPT` if a record is unreadable.
 */
export function readClusterMemory(records: Records, newId: () => string): ClusterMemory {
  const { id = newId(), history = [] } = records.fields(DIRECTORY_KEY) ?? {};
  if (typeof id !== 'string' || !isHistory(history)) throw damaged(DIRECTORY_KEY);
  const bytes = records.bytes(CLUSTER_KEY);
  const known = bytes === null ? { identity: null, starts: [] } : decodeIntroduction(bytes);
  if (known === null) throw damaged(CLUSTER_KEY);
  const point = records.fields(OUTVOTED_KEY);
  const outvotedAt = point && { era: Number(point['era']), index: Number(point['index']) };
  if (outvotedAt !== null && !Number.isSafeInteger(outvotedAt.era + outvotedAt.index)) {
    throw damaged(OUTVOTED_KEY);
  }
  const starts = history.map(({ life, nonce }) => ({ bootCount: life, nonce }));
  return { known: { ...known, directoryId: id }, history: starts, outvotedAt };
}

/**
 * Adds an agent start to the history. It replaces any start with the same or a higher boot count,
 * which exists if the log rejected the previous start and its count was reused.
 */
export function withStart(memory: ClusterMemory, start: PastStart): ClusterMemory {
  const earlier = memory.history.filter(({ bootCount }) => bootCount < start.bootCount);
  return { ...memory, history: [...earlier, start].slice(-HISTORY_MAX) };
}

export function keepDirectory(
  storage: Storage,
  { known, history }: ClusterMemory,
  done: Completion<void>,
): void {
  const stored = history.map(({ bootCount, nonce }): StoredStart => ({ life: bootCount, nonce }));
  storage.put(DIRECTORY_KEY, encode({ id: known.directoryId, history: stored }), done);
}

export function keepOutvoted(storage: Storage, at: LogPoint | null, done: Completion<void>): void {
  if (at === null) storage.remove(OUTVOTED_KEY, done);
  else storage.put(OUTVOTED_KEY, encode(at), done);
}

/**
 * Stores this host's introduction (the cluster identity and agent starts that it reports to peers)
 * on disk. Runs one write at a time, and keeps only the newest value while a write is running.
 */
export class IntroductionKeeper {
  readonly #storage: Storage;
  readonly #onFailure: (error: DwcpError) => void;
  #waiting: Introduction | null = null;
  #isWriting = false;

  constructor(storage: Storage, onFailure: (error: DwcpError) => void) {
    this.#storage = storage;
    this.#onFailure = onFailure;
  }

  keep(known: Introduction): void {
    this.#waiting = this.#isWriting ? known : null;
    if (this.#isWriting) return;
    this.#isWriting = true;
    this.#storage.put(CLUSTER_KEY, encodeIntroduction(known), (kept) => {
      this.#isWriting = false;
      if (!kept.ok) this.#onFailure(kept.error);
      if (this.#waiting !== null) this.keep(this.#waiting);
    });
  }
}

function isHistory(value: unknown): value is readonly StoredStart[] {
  const isStart = (each: Partial<StoredStart> | null): boolean =>
    Number.isSafeInteger(each?.life) && typeof each?.nonce === 'string';
  return Array.isArray(value) && value.every(isStart);
}
