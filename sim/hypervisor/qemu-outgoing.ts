/** A simulated QEMU on its way: its own stream carried by ours, and its last message withheld. */
import type {
  OutgoingMigration,
  OutgoingOptions,
  RoundReport,
  TransferProgress,
} from '../../src/ports/hypervisor.ts';
import type { ByteSender } from '../../src/ports/transport.ts';
import { assert } from '../../src/util/assert.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { PAGE_BYTES } from './memory.ts';
import type { QemuGuestModel } from './qemu-guest.ts';
import type { QemuEvent } from './qemu-process.ts';

const WINDOW_BYTES = 8 * 2 ** 20;
const UNLIMITED_DOWNTIME_US = 2_000_000_000;

interface Round {
  readonly done: Completion<RoundReport>;
  readonly startedUs: number;
  /** QEMU's count of passes that ends this round. */
  readonly endsAtPass: number;
}

export class QemuOutgoing implements OutgoingMigration {
  protected readonly digestKey: OutgoingOptions['digestKey'];
  readonly #guest: QemuGuestModel;
  readonly #wasRunning: boolean;
  readonly #sender: ByteSender;
  readonly #path: string;
  readonly #onFailure: (error: DwcpError) => void;
  readonly #mayThrottle: boolean;
  #round: Round | null = null;
  #pass = 0;
  #roundsDone = 0;
  #sentPages = 0;
  #hasStopped = false;
  #isClosed = false;

  constructor(guest: QemuGuestModel, wasRunning: boolean, options: OutgoingOptions) {
    this.#guest = guest;
    this.digestKey = options.digestKey;
    this.#wasRunning = wasRunning;
    this.#onFailure = options.onFailure;
    this.#mayThrottle = options.mayThrottle ?? false;
    const { transferId, epoch, link } = options;
    this.#path = `${guest.reference.socketPath}-out-${transferId}`;
    this.#sender = link.sendBytes(
      { transferId, epoch, listenPath: this.#path, windowBytes: WINDOW_BYTES },
      (event) => {
        if (event.type === 'failed') this.#failed(event.error);
      },
    );
    guest.onEvent((event) => this.#happened(event));
    const { guests, process } = guest;
    process.onSaidAll = () => {
      if (this.#isClosed || guests.host.world.buggify('a QEMU stream passes unread')) return;
      options.onWritten();
    };
  }

  round(done: Completion<RoundReport>): void {
    assert(this.#round === null, 'one round at a time');
    const endsAtPass = this.#roundsDone + 2;
    this.#round = { done, startedUs: this.#nowUs(), endsAtPass };
    if (this.#roundsDone > 0) return this.#maybeEndRound();
    const { process } = this.#guest;
    this.#guest.command<void>(
      (outcome) => {
        if (!outcome.ok) this.#failed(outcome.error);
      },
      () => process.migrate(this.#path),
    );
  }

  throttle(percent: number, done: Completion<void>): void {
    const { guests, process } = this.#guest;
    if (!this.#mayThrottle) {
      const what = 'this migration began without leave to do so';
      return guests.answer(done, () => failed(new DwcpError('ERR_DWCP_UNSUPPORTED', what)));
    }
    this.#guest.command(done, () => process.throttle(percent));
  }

  progress(): TransferProgress {
    const { wireBytes, ackedBytes } = this.#sender.counters();
    const { sentPages, remainingPages } = this.#guest.process;
    return {
      zeroPages: 0,
      duplicatePages: 0,
      deltaPages: 0,
      compressedPages: 0,
      rawPages: sentPages,
      rawBytes: sentPages * PAGE_BYTES,
      wireBytes,
      ackedBytes,
      dirtyBytesPerSec: 0,
      remainingBytes: remainingPages * PAGE_BYTES,
    };
  }

  stopAndCopy(done: Completion<RoundReport>): void {
    const startedUs = this.#nowUs();
    const { process } = this.#guest;
    this.#guest.command<boolean>(
      (outcome) => {
        if (!outcome.ok) return done(outcome);
        if (outcome.value) return done(failed(this.#guest.stillRuns()));
        this.#report(startedUs, true, done);
      },
      () => {
        process.stop();
        process.downtimeLimitUs = UNLIMITED_DOWNTIME_US;
        return process.runs;
      },
    );
  }

  fence(done: Completion<void>): void {
    this.#guest.freeze(done);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    const { process, guests } = this.#guest;
    guests.answer(done, () =>
      succeeded(process.memory.digests(firstPage, pageCount, this.digestKey)),
    );
  }

  abort(done: Completion<void>): void {
    this.#close();
    this.#guest.giveBack(this.#wasRunning, done);
  }

  destroySource(done: Completion<void>): void {
    this.#close();
    this.#guest.kill(done);
  }

  writeReturn(bytes: Uint8Array): void {
    if (!this.#isClosed) this.#sender.writeReturn(bytes);
  }

  #happened(event: QemuEvent): void {
    if (this.#isClosed) return;
    if (event.name === 'MIGRATION_PASS') this.#pass = Math.max(this.#pass, event.pass);
    if (event.name === 'STOP') this.#hasStopped = true;
    if (event.name === 'MIGRATION') {
      if (event.status !== 'failed' && event.status !== 'cancelled') return;
      const message = `QEMU's migration ${event.status}`;
      return this.#failed(new DwcpError('ERR_DWCP_GUEST_FAILED', message));
    }
    this.#maybeEndRound();
  }

  #maybeEndRound(): void {
    const round = this.#round;
    if (round === null || !(this.#hasStopped || this.#pass >= round.endsAtPass)) return;
    this.#round = null;
    this.#roundsDone += 1;
    this.#report(round.startedUs, this.#hasStopped, round.done);
  }

  #report(startedUs: number, stopped: boolean, done: Completion<RoundReport>): void {
    const { process } = this.#guest;
    this.#guest.command<RoundReport>(done, () => {
      const sentPages = Math.max(0, process.sentPages - this.#sentPages);
      this.#sentPages = process.sentPages;
      return {
        sentPages,
        stopped,
        remainingBytes: process.remainingPages * PAGE_BYTES,
        elapsedUs: Math.max(1, this.#nowUs() - startedUs),
      };
    });
  }

  #failed(error: DwcpError): void {
    if (this.#isClosed) return;
    const round = this.#round;
    this.#round = null;
    if (round === null) this.#onFailure(error);
    else this.#guest.guests.answer(round.done, () => failed(error));
  }

  #close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#guest.onEvent(() => {});
    this.#sender.close();
  }

  #nowUs(): number {
    return this.#guest.guests.host.clock.nowUs();
  }
}
