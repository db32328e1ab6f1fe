/** A reopened log holds every entry that was reported durable, or reports the possible loss. */

import type { LogPosition } from '../../src/protocols/raft/log.ts';
import type { RaftLog, RaftWrite } from '../../src/protocols/raft/log-storage.ts';
import type { Restored } from '../../src/protocols/raft/types.ts';
import { watchWrites } from '../raft/watch-writes.ts';

export class LogRecovery {
  /** The end of each host's log when the log last reported all writes durable. */
  readonly #durable = new Map<string, LogPosition>();

  /**
   * Describes the loss, if any. A shorter log is fine if it ends in a later term, because a leader
   * overwrote its tail.
   */
  opened(host: string, restored: Restored): string | null {
    const durable = this.#durable.get(host);
    const end = restored.entries.at(-1) ?? restored.compacted ?? restored.snapshot;
    if (durable === undefined || restored.damagedIndex !== null) return null;
    if (end.term > durable.term) return null;
    if (end.term === durable.term && end.index >= durable.index) return null;
    const durablePosition = `${durable.index}:${durable.term}`;
    return `the log of ${host} had ${durablePosition} on its disk, ends in ${end.index}:${end.term} and misses nothing`;
  }

  /** Wraps a log to record which writes it reports as durable. */
  watched(host: string, log: RaftLog): RaftLog {
    return watchWrites(log, (write, isDurable) => {
      if (isDurable) this.#wrote(host, write);
    });
  }

  #wrote(host: string, write: RaftWrite): void {
    if (write.type !== 'persist') return;
    const last = write.entries.at(-1) ?? write.snapshot;
    if (last !== null) this.#durable.set(host, { index: last.index, term: last.term });
  }
}
