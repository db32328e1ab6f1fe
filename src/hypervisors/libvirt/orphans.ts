/** Ends the incoming QEMUs that an earlier agent left behind, and that no record refers to. */
import { isDeepStrictEqual } from 'node:util';
import type { DomainRecord, LibvirtDriverHost } from '../../ports/libvirt/host.ts';
import { runSteps, type Steps } from '../../util/steps.ts';
import { buildDomainReference, Domain } from './domain.ts';
import { endJob } from './job.ts';
import { removeDomain } from './removal.ts';

export class DomainOrphans {
  readonly #host: LibvirtDriverHost;
  #socketPathsToKeep: ReadonlySet<string> = new Set();
  /** The records whose clean-up failed in a review. */
  readonly #failedCleanUps: DomainRecord[] = [];

  constructor(host: LibvirtDriverHost) {
    this.#host = host;
  }

  /** Runs as the agent starts. Returns the socket paths of the QEMUs that it ended. */
  *removeAll(keep: ReadonlySet<string>): Steps<readonly string[]> {
    this.#socketPathsToKeep = keep;
    const removed: string[] = [];
    for (const record of this.#host.records.all())
      removed.push(...(yield* this.#removeIfOrphan(record)));
    return removed;
  }

  /** Catches up on the domains whose records were unreadable at the start, until that succeeds. */
  review(): void {
    const { records, clock } = this.#host;
    for (const record of [
      ...this.#failedCleanUps.splice(0),
      ...records.takeNewlyReadableRecords(),
    ]) {
      runSteps(clock, this.#removeIfUnchanged(record), (removed) => {
        if (!removed.ok) this.#failedCleanUps.push(record);
      });
    }
  }

  /** A note that has changed belongs to this agent, and may be that of a migration in progress. */
  *#removeIfUnchanged(record: DomainRecord): Steps<void> {
    const { records } = this.#host;
    const problem = records.readErrorOf(record.name);
    if (problem !== null) throw problem;
    if (isDeepStrictEqual(records.read(record.name), record)) yield* this.#removeIfOrphan(record);
  }

  *#removeIfOrphan(record: DomainRecord): Steps<readonly string[]> {
    const host = this.#host;
    const qemu = host.findQemu(record.name, record.uuid);
    if (qemu === null) {
      // Only the log can tell whether the domain has left. If not, it may have saved memory here.
      yield* endJob(host, record.name, null);
      host.records.remove(record.name);
      return [];
    }
    const reference = buildDomainReference(record, qemu, 0);
    // The domain may have been started again since the QEMU of its note ended.
    const isRecordedProcess = (record.pid ?? qemu.pid) === qemu.pid;
    const hasNeverRun = isRecordedProcess && record.incoming?.isFinishing === false;
    if (this.#socketPathsToKeep.has(reference.socketPath) || !hasNeverRun) return [];
    yield* removeDomain(new Domain(host, reference));
    return [reference.socketPath];
  }
}
