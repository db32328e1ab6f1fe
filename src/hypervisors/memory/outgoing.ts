/**
 * The source's end of moving a memory guest. After the rounds the workload is parked, the process
 * is frozen, and the last dirty pages are sent.
 */
import { createTracker } from '../../native.ts';
import type {
  GuestReference,
  OutgoingMigration,
  OutgoingOptions,
  RoundReport,
  TransferProgress,
} from '../../ports/hypervisor.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { guestError } from '../../util/promised.ts';
import { PageRounds } from '../page-rounds.ts';
import * as fence from '../process-fence.ts';
import type { GuestProcess } from './control.ts';
import { mapGuestMemory } from './memory.ts';

/** The part of a guest that an outgoing migration needs. */
export interface MovableGuest {
  readonly reference: GuestReference;
  readonly process: GuestProcess;
  /** Parks the workload between two operations. */
  pause(done: Completion<void>): void;
  unfence(done: Completion<void>): void;
  kill(done: Completion<void>): void;
}

export function openMemoryOutgoing(
  guest: MovableGuest,
  options: OutgoingOptions,
  done: Completion<OutgoingMigration>,
): void {
  let outcome: Outcome<OutgoingMigration>;
  try {
    outcome = succeeded(new MemoryOutgoing(guest, options));
  } catch (error) {
    outcome = failed(guestError(error));
  }
  setImmediate(() => done(outcome));
}

class MemoryOutgoing implements OutgoingMigration {
  readonly #guest: MovableGuest;
  readonly #rounds: PageRounds;
  readonly #onWritten: () => void;

  constructor(guest: MovableGuest, options: OutgoingOptions) {
    this.#guest = guest;
    this.#onWritten = options.onWritten;
    const { pid, address } = guest.process;
    const region = mapGuestMemory(guest.process);
    const tracker = createTracker({ backend: 'auto', pid, address: BigInt(address), region });
    const guestName = guest.reference.name;
    this.#rounds = new PageRounds({ guestName, region, tracker }, options);
  }

  get holdKey(): Uint8Array {
    return this.#rounds.holdKey;
  }

  held(firstPage: number, hashes: Uint8Array, done: Completion<number>): void {
    this.#rounds.held(firstPage, hashes, done);
  }

  round(done: Completion<RoundReport>): void {
    this.#rounds.round(done);
  }

  /** Always fails: a memory guest's writers keep their initial rate. */
  throttle(_percent: number, done: Completion<void>): void {
    const what = 'a memory guest cannot be slowed down';
    setImmediate(() => done(failed(new DwcpError('ERR_DWCP_UNSUPPORTED', what))));
  }

  stopAndCopy(done: Completion<RoundReport>): void {
    const rounds = this.#rounds;
    this.#guest.pause((paused) => {
      if (!paused.ok) return done(paused);
      // After an abort the guest runs again, and nothing would undo a freeze.
      if (rounds.isClosed) return done(failed(rounds.aborted()));
      fence.freeze(this.#guest.reference, (frozen) => {
        if (!frozen.ok) return done(frozen);
        if (rounds.isClosed) return done(failed(rounds.aborted()));
        // The process has nothing to write, because the agent reads the memory directly.
        this.#onWritten();
        rounds.lastRound(done);
      });
    });
  }

  fence(done: Completion<void>): void {
    const isStopped = fence.allThreadsStopped(this.#guest.reference);
    const { name } = this.#guest.reference;
    setImmediate(() =>
      done(
        isStopped
          ? succeeded(undefined)
          : failed(new DwcpError('ERR_DWCP_GUEST_STATE', `"${name}" is not stopped`)),
      ),
    );
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    this.#rounds.digests(firstPage, pageCount, done);
  }

  progress(): TransferProgress {
    return this.#rounds.progress();
  }

  abort(done: Completion<void>): void {
    this.#rounds.close();
    this.#guest.unfence(done);
  }

  release(done: Completion<void>): void {
    this.#rounds.close();
    this.#guest.kill(done);
  }

  detach(): void {
    this.#rounds.close();
  }

  writeReturn(): void {
    throw new DwcpError('ERR_DWCP_PROTOCOL', 'a memory guest has no return path');
  }
}
