/**
 * The post-copy stream between two QEMUs, reduced to when the guest may run and when the source is
 * no longer needed. It carries the device state and then pages, and ends if either agent dies.
 */
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../../src/util/errors.ts';
import type { GuestModel, HostName } from './guest-model.ts';

const LOST = new DwcpError('ERR_DWCP_GUEST_FAILED', 'the stream is gone');
const DONE: Outcome<void> = succeeded(undefined);

export class PostcopyStream {
  readonly #guest: GuestModel;
  readonly #later: (what: string, run: () => void) => void;
  #isStarted = false;
  #isLost = false;
  isWhole = false;
  /** The guest ran on the destination before all its memory had arrived. */
  ran = false;
  #left: Completion<void> | null = null;
  #running: Completion<void> | null = null;
  #whole: Completion<void> | null = null;

  constructor(guest: GuestModel, later: (what: string, run: () => void) => void) {
    this.#guest = guest;
    this.#later = later;
  }

  /**
   * Starts the stream. For a source whose agent restarted, it only reports how far the stream got.
   */
  start(left: Completion<void>): void {
    if (this.isWhole) return left(DONE);
    if (this.#isLost) return left(failed(LOST));
    this.#isStarted = true;
    this.#left = left;
    this.#next();
  }

  whenRunning(running: Completion<void>): void {
    this.#running = running;
    if (this.#isLost) return this.lose('source');
    this.#next();
  }

  whenWhole(whole: Completion<void>): void {
    this.#whole = whole;
    if (this.#isLost) whole(failed(LOST));
  }

  /** Ends the stream because the agent of `host` died. That agent's completions are dropped. */
  lose(host: HostName): void {
    if (this.isWhole) return;
    const [left, running, whole] = [this.#left, this.#running, this.#whole];
    this.#isLost = true;
    this.#left = this.#running = this.#whole = null;
    if (host === 'destination') return left?.(failed(LOST));
    // A QEMU without the device state exits when its stream ends. One that already runs hangs on a
    // missing page.
    if (running !== null && this.#guest.copies.destination === 'stopped') {
      this.#guest.set('destination', 'killed');
    }
    running?.(failed(LOST));
    whole?.(failed(LOST));
  }

  #next(): void {
    if (!this.#isStarted || this.#running === null) return;
    this.#later('the devices arrive', () => {
      const running = this.#running;
      this.#running = null;
      if (running === null || this.#isLost) return;
      this.ran = true;
      this.#guest.set('destination', 'running');
      running(DONE);
      this.#later('the last page arrives', () => this.#end());
    });
  }

  #end(): void {
    if (this.#isLost) return;
    this.isWhole = true;
    const whole = this.#whole;
    this.#whole = null;
    whole?.(DONE);
    this.#later('the last acknowledgement arrives', () => this.#leave(DONE));
  }

  /** After a cut, unacknowledged data is resent, but the destination no longer expects it. */
  cut(): void {
    if (this.isWhole) this.#leave(failed(new DwcpError('ERR_DWCP_PROTOCOL', 'no such transfer')));
  }

  #leave(outcome: Outcome<void>): void {
    const left = this.#left;
    this.#left = null;
    left?.(outcome);
  }
}
