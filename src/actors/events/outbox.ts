/** This host's reports for the history, until the log has answered them. */

import type { EventNote } from '../../ports/events.ts';
import type { Ownership } from '../../ports/group/ownership.ts';

/** Enough for a pause and a resume of each VM of a large host. Later reports are dropped. */
export const UNSENT_REPORTS_MAX = 2_048;
/** Reports that wait for a quorum must not fill the queue that a VM's commands need. */
const IN_FLIGHT_MAX = 16;

export class EventOutbox {
  readonly #host: string;
  readonly #ownership: Pick<Ownership, 'propose'>;
  readonly #unsent: Set<EventNote>;
  readonly #inFlight = new Set<EventNote>();
  readonly #isKnownToLog: (note: EventNote) => boolean | null;

  /** `isKnownToLog` says whether the cluster's data format has the note's kind, or null if it cannot yet. */
  constructor(
    host: string,
    ownership: Pick<Ownership, 'propose'>,
    isKnownToLog: (note: EventNote) => boolean | null,
    inherited: readonly EventNote[],
  ) {
    this.#host = host;
    this.#ownership = ownership;
    this.#isKnownToLog = isKnownToLog;
    this.#unsent = new Set(inherited);
  }

  /** Oldest first. */
  get unsent(): readonly EventNote[] {
    return [...this.#unsent];
  }

  add(note: EventNote): void {
    if (this.#unsent.size < UNSENT_REPORTS_MAX) this.#unsent.add(note);
    this.send();
  }

  /** Call it now and then, because a proposal that has failed waits for that. */
  send(): void {
    for (const note of this.#unsent) {
      const isKnown = this.#isKnownToLog(note);
      if (isKnown === null || this.#inFlight.size >= IN_FLIGHT_MAX) return;
      if (!isKnown) this.#unsent.delete(note);
      else if (!this.#inFlight.has(note)) this.#propose(note);
    }
  }

  #propose(note: EventNote): void {
    this.#inFlight.add(note);
    this.#ownership.propose([{ type: 'report', host: this.#host, event: note }], null, ({ ok }) => {
      this.#inFlight.delete(note);
      if (!ok) return;
      this.#unsent.delete(note);
      this.send();
    });
  }
}
