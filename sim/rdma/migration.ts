/** The state of one migration on both hosts. It survives restarts of the agents. */
import { VersionedMemory } from './memory.ts';

export class RdmaMigration {
  readonly number: number;
  readonly source: VersionedMemory;
  readonly destination: VersionedMemory;
  /** True once the guest has been paused at the source. */
  isStopped = false;
  isCommitted = false;

  constructor(number: number, pageCount: number) {
    this.number = number;
    this.source = new VersionedMemory(pageCount);
    this.destination = new VersionedMemory(pageCount);
    this.source.isRunning = true;
  }
}
