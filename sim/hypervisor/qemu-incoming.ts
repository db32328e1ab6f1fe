/** An incoming simulated QEMU, which reads its source's stream and waits for permission to run. */
import type {
  Guest,
  GuestReference,
  IncomingGuest,
  IncomingOptions,
} from '../../src/ports/hypervisor.ts';
import type { ByteReceiveEvent, ByteReceiver } from '../../src/ports/transport.ts';
import { ReturnPath } from '../../src/protocols/qemu/return-path.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import type { QemuGuestModel } from './qemu-guest.ts';
import type { QemuEvent } from './qemu-process.ts';

const WINDOW_BYTES = 8 * 2 ** 20;

export class QemuIncoming implements IncomingGuest {
  readonly endpoint = {};
  readonly reference: GuestReference;
  readonly guest: QemuGuestModel;
  protected readonly digestKey: IncomingOptions['digestKey'];
  readonly #options: IncomingOptions;
  readonly #receiver: ByteReceiver;
  readonly #returnPath = new ReturnPath();
  readonly #stopWatching: () => void;
  #saidLoaded = false;
  #isCompleted = false;
  #waiting: Completion<void> | null = null;
  #isOver = false;

  constructor(guest: QemuGuestModel, options: IncomingOptions) {
    this.guest = guest;
    this.digestKey = options.digestKey;
    this.#options = options;
    this.reference = guest.reference;
    const { transferId, epoch, link } = options;
    const connectPath = guest.process.incomingPath;
    this.#receiver = link.receiveBytes(
      { transferId, epoch, connectPath, windowBytes: WINDOW_BYTES },
      (event) => this.#carried(event),
    );
    // A closed link throws above, and nobody may hear of that twin's end.
    guest.onEvent((event) => this.#happened(event));
    this.#stopWatching = guest.process.whenExited(() => {
      guest.guests.later([50, 30_000], () => this.#died());
    });
  }

  /** A part of the stream has come, or is awaited. No other twin can get that part again. */
  get hasBegun(): boolean {
    return this.#receiver.counters().wireBytes > 0 || this.#waiting !== null;
  }

  /** QEMU says so twice: to its source, which we hold back, and to us. */
  loaded(done: Completion<void>): void {
    this.#waiting = done;
    this.#maybeLoaded();
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    const { process, guests } = this.guest;
    guests.answer(done, () =>
      succeeded(process.memory.digests(firstPage, pageCount, this.digestKey)),
    );
  }

  resume(done: Completion<Guest>): void {
    this.guest.command<void>(
      (outcome) => {
        if (!outcome.ok) return done(outcome);
        this.close();
        done(succeeded(this.guest));
      },
      () => this.guest.process.cont(),
    );
  }

  discard(done: Completion<void>): void {
    const waiting = this.#waiting;
    this.#waiting = null;
    if (waiting !== null) {
      const error = new DwcpError('ERR_DWCP_CANCELLED', 'the incoming guest was discarded');
      this.guest.guests.answer(waiting, () => failed(error));
    }
    this.close();
    this.guest.kill(done);
  }

  #carried(event: ByteReceiveEvent): void {
    if (this.#isOver) return;
    if (event.type === 'failed') return this.#failed(event.error);
    if (event.type === 'closed' && !this.#saidLoaded) {
      return this.#failed(this.#refused('closed the stream before the guest was loaded'));
    }
    if (event.type !== 'return') return;
    const step = this.#returnPath.push(event.bytes);
    if (step.forward.byteLength > 0) this.#options.onReturn(step.forward);
    if (step.failure !== null) return this.#failed(this.#refused(`ended with ${step.failure}`));
    this.#saidLoaded = step.loaded;
    this.#maybeLoaded();
  }

  #happened(event: QemuEvent): void {
    if (this.#isOver || event.name !== 'MIGRATION') return;
    if (event.status === 'failed') return this.#failed(this.#refused('could not load the guest'));
    if (event.status === 'completed') this.#isCompleted = true;
    this.#maybeLoaded();
  }

  #maybeLoaded(): void {
    const done = this.#waiting;
    if (done === null || !this.#saidLoaded || !this.#isCompleted) return;
    this.#waiting = null;
    this.guest.guests.answer(done, () => succeeded(undefined));
  }

  #died(): void {
    if (!this.#isOver) this.#failed(this.#refused('is gone'));
  }

  #failed(error: DwcpError): void {
    const done = this.#waiting;
    this.#waiting = null;
    if (done !== null) this.guest.guests.answer(done, () => failed(error));
    else this.#options.onFailure(error);
  }

  #refused(what: string): DwcpError {
    return new DwcpError('ERR_DWCP_GUEST_FAILED', `the incoming QEMU ${what}`);
  }

  close(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.guest.onEvent(() => {});
    this.#stopWatching();
    this.#receiver.close();
  }
}
