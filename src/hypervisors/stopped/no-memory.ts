/** Both sides of a migration without memory. The copying of disks wraps them as it does any other. */

import type { Clock } from '../../ports/clock.ts';
import { EMPTY_TRANSFER_PROGRESS } from '../../ports/hypervisor/outgoing.ts';
import type {
  Guest,
  GuestReference,
  IncomingEndpoint,
  IncomingGuest,
  OutgoingMigration,
  RoundReport,
  TransferProgress,
} from '../../ports/hypervisor.ts';
import { type Digests, PAGE_DIGEST_BYTES } from '../../ports/memory.ts';
import { type Completion, succeeded } from '../../util/errors.ts';

const EMPTY_ROUND: RoundReport = { sentPages: 0, remainingBytes: 0, elapsedUs: 1, stopped: false };

/** A port never answers inside the call. */
export function answerLater<T>(clock: Clock, done: Completion<T>, value: T): void {
  clock.setTimer(clock.nowUs(), () => done(succeeded(value)));
}

function blankDigests(pageCount: number): Digests {
  return [{ pageCount, bytes: new Uint8Array(PAGE_DIGEST_BYTES) }];
}

type Switchover = Pick<OutgoingMigration, 'freezeForSwitchover' | 'destroySource'>;

export class NoMemoryOutgoing implements OutgoingMigration {
  readonly freezeForSwitchover: Switchover['freezeForSwitchover'];
  readonly destroySource: Switchover['destroySource'];
  readonly #clock: Clock;

  constructor(clock: Clock, switchover: Switchover) {
    this.#clock = clock;
    this.freezeForSwitchover = switchover.freezeForSwitchover;
    this.destroySource = switchover.destroySource;
  }

  round(done: Completion<RoundReport>): void {
    answerLater(this.#clock, done, EMPTY_ROUND);
  }

  stopAndCopy(done: Completion<RoundReport>): void {
    this.round(done);
  }

  throttle(_percent: number, done: Completion<void>): void {
    answerLater(this.#clock, done, undefined);
  }

  progress(): TransferProgress {
    return EMPTY_TRANSFER_PROGRESS;
  }

  digests(_firstPage: number, pageCount: number, done: Completion<Digests>): void {
    answerLater(this.#clock, done, blankDigests(pageCount));
  }

  abort(done: Completion<void>): void {
    answerLater(this.#clock, done, undefined);
  }

  detach(): void {}
}

export class NoMemoryIncoming implements IncomingGuest {
  readonly endpoint: IncomingEndpoint = {};
  readonly reference: GuestReference;
  readonly loaded: IncomingGuest['loaded'];
  readonly #clock: Clock;
  readonly #guest: Guest;

  constructor(clock: Clock, guest: Guest, loaded: IncomingGuest['loaded']) {
    this.#clock = clock;
    this.#guest = guest;
    this.reference = guest.reference;
    this.loaded = loaded;
  }

  digests(_firstPage: number, pageCount: number, done: Completion<Digests>): void {
    answerLater(this.#clock, done, blankDigests(pageCount));
  }

  resume(done: Completion<Guest>): void {
    answerLater(this.#clock, done, this.#guest);
  }

  discard(done: Completion<void>): void {
    this.#guest.kill(done);
  }

  detach(): void {}
}
