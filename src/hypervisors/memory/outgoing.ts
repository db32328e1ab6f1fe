/**
 * The source side of a memory guest's migration. After pre-copy the workload is paused, the process
 * is frozen, and the last dirty pages are sent.
 */

import type {
  Guest,
  OutgoingMigration,
  OutgoingOptions,
  RoundReport,
  TransferProgress,
} from '../../ports/hypervisor.ts';
import type { Digests } from '../../ports/memory.ts';
import type { MemoryProcess } from '../../ports/memory-process.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { PageRounds } from '../pages/rounds.ts';

export class MemoryOutgoing implements OutgoingMigration {
  readonly pages: PageRounds;
  readonly #guest: Guest;
  readonly #process: MemoryProcess;
  readonly #onWritten: () => void;

  constructor(guest: Guest, process: MemoryProcess, options: OutgoingOptions) {
    this.#guest = guest;
    this.#process = process;
    this.#onWritten = options.onWritten;
    const region = process.map();
    const tracker = process.trackWrites(region);
    const guestName = guest.reference.name;
    this.pages = new PageRounds({ guestName, host: process.host, region, tracker }, options);
  }

  round(done: Completion<RoundReport>): void {
    this.pages.round(done);
  }

  /** Always fails: a memory guest's writers keep their initial rate. */
  throttle(_percent: number, done: Completion<void>): void {
    const what =
      'a memory guest cannot be throttled: it is a test process of dwcp, not a QEMU VM, and has no vCPUs to slow down';
    this.#process.host.later(() =>
      done(
        failed(
          new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: 'Allow more downtime instead.' }),
        ),
      ),
    );
  }

  stopAndCopy(done: Completion<RoundReport>): void {
    const rounds = this.pages;
    this.#process.command('pause', (pauseOutcome) => {
      if (!pauseOutcome.ok) return done(pauseOutcome);
      // After an abort the guest is running again. Do not freeze it, because nothing would thaw it.
      if (rounds.isClosed) return done(failed(rounds.aborted()));
      this.#process.freeze((freezeOutcome) => {
        if (!freezeOutcome.ok) return done(freezeOutcome);
        if (rounds.isClosed) return done(failed(rounds.aborted()));
        // Report at once that the guest has written its state. Unlike QEMU, a memory guest has no
        // state to write, because the agent reads its memory directly.
        this.#onWritten();
        rounds.sendLastRound(done);
      });
    });
  }

  freezeForSwitchover(done: Completion<void>): void {
    const isStopped = this.#process.isFrozen();
    const { name } = this.#guest.reference;
    this.#process.host.later(() =>
      done(
        isStopped
          ? succeeded(undefined)
          : failed(
              new DwcpError(
                'ERR_DWCP_GUEST_STATE',
                `"${name}" could not be paused for the switchover: its process is not stopped`,
                { hint: 'Check that no other program sends it SIGCONT, then migrate again.' },
              ),
            ),
      ),
    );
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    this.pages.digests(firstPage, pageCount, done);
  }

  progress(): TransferProgress {
    return this.pages.progress();
  }

  abort(done: Completion<void>): void {
    this.pages.close();
    this.#guest.unfreeze(done);
  }

  destroySource(done: Completion<void>): void {
    this.pages.close();
    this.#guest.kill(done);
  }

  detach(): void {
    this.pages.close();
  }
}
