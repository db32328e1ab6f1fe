/**
 * Redials a peer with exponential backoff while its link is down. The host with the lower id dials
 * the link itself. The other only calls (see `address-announcer.ts`), so that the peer learns its
 * address, and so that it can say what is wrong too.
 */
import type { RandomStream } from '../../ports/random.ts';
import type { ControlChannel } from '../../ports/transport.ts';
import type { DwcpError, Outcome } from '../../util/errors.ts';
import { sendCall } from './address-announcer.ts';
import { backoffUs } from './backoff.ts';
import { noCallBackError } from './errors.ts';
import type { LinkOptions } from './handshake-factory.ts';
import type { LinkContext } from './messages.ts';
import type { PeerOptions } from './options.ts';

/** Hosts that start together miss each other at first, which is no problem yet. */
const FAILED_CALLS_GRACE_US = 3_000_000;
/** Outlasts the peer's longest backoff and one dial that times out. */
const CALL_BACK_TIMEOUT_US = 11_000_000;

export class LinkDialler {
  readonly #options: LinkOptions;
  readonly #random: RandomStream;
  /** The number of the dial in progress. */
  #pendingAttempt: number | null = null;
  #attemptCount = 0;
  #consecutiveFailures = 0;
  #lastCall: ControlChannel | null = null;
  #callingSinceUs: number | null = null;
  #answeredSinceUs: number | null = null;

  constructor(options: LinkOptions) {
    this.#options = options;
    this.#random = options.links.random.stream(`link-${options.peer.id}`);
  }

  dial({ address, id }: PeerOptions, context: LinkContext): void {
    if (this.#pendingAttempt !== null) return;
    this.closeLastCall();
    this.#attemptCount += 1;
    const attempt = this.#attemptCount;
    this.#pendingAttempt = attempt;
    this.#callingSinceUs ??= context.nowUs();
    const done = context.completion<ControlChannel>((outcome) => {
      return { type: 'dialled', attempt, outcome };
    });
    context.effect(() => this.#options.links.control.dial(address, id, done));
  }

  /** Returns false for a dial that was abandoned. */
  onDialResult(attempt: number): boolean {
    if (attempt !== this.#pendingAttempt) return false;
    this.#pendingAttempt = null;
    return true;
  }

  /** Makes the call, and schedules the next. Returns why the link is down, once that is known. */
  call(outcome: Outcome<ControlChannel>, context: LinkContext): DwcpError | null {
    const { links, peer, advertised } = this.#options;
    const nowUs = context.nowUs();
    this.scheduleDial(context);
    if (!outcome.ok) {
      this.#answeredSinceUs = null;
      const isLasting = nowUs - (this.#callingSinceUs ?? nowUs) >= FAILED_CALLS_GRACE_US;
      return isLasting ? outcome.error : null;
    }
    this.#lastCall = outcome.value;
    this.#lastCall.subscribe(() => {});
    sendCall(this.#lastCall, { ...advertised.control, onlyIfKnown: !links.mayBeUnknown?.() });
    this.#answeredSinceUs ??= nowUs;
    const isOverdue = nowUs - this.#answeredSinceUs >= CALL_BACK_TIMEOUT_US;
    return isOverdue ? noCallBackError(peer.id, advertised.control) : null;
  }

  /** Abandons the dial in progress, because a connection is open or the address has changed. */
  abandon(): void {
    this.#pendingAttempt = null;
    this.#callingSinceUs = null;
    this.#answeredSinceUs = null;
  }

  /** The peer closes a call once it has read it, unless it hangs. */
  closeLastCall(): void {
    this.#lastCall?.close();
    this.#lastCall = null;
  }

  resetBackoff(): void {
    this.#consecutiveFailures = 0;
  }

  scheduleDial(context: LinkContext): void {
    const atUs = context.nowUs() + backoffUs(this.#consecutiveFailures, this.#random);
    this.#consecutiveFailures += 1;
    context.setTimer('dial', atUs, { type: 'dial' });
  }
}
