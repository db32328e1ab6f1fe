/** Tells a crash from a shutdown: QEMU announces every orderly exit with an event. */
import type { Clock } from '../../../ports/clock.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import { type Steps, sleep } from '../../../util/steps.ts';

const CRASH_SHUTDOWN_REASONS: readonly unknown[] = ['guest-panic', 'host-error'];
const EVENT_POLL_INTERVAL_MS = 20;
const EVENT_POLLS_MAX = 100;

export class ShutdownWatch {
  readonly #process: QemuProcess;
  #hasCrashed: boolean | null = null;

  constructor(process: QemuProcess) {
    this.#process = process;
    process.onEvent(({ name, data }) => {
      if (name === 'SHUTDOWN') this.#hasCrashed = CRASH_SHUTDOWN_REASONS.includes(data['reason']);
      // With -no-shutdown, the same process can boot again.
      if (name === 'RESET') this.#hasCrashed = null;
    });
  }

  /** The exit may be seen before QEMU's last events have been read. */
  *hasCrashed(clock: Clock): Steps<boolean | null> {
    for (let polls = 0; polls < EVENT_POLLS_MAX && this.#hasCrashed === null; polls += 1) {
      if (this.#process.hasDeliveredAllEvents) return true;
      yield* sleep(clock, EVENT_POLL_INTERVAL_MS);
    }
    return this.#hasCrashed;
  }
}
