/** Watches a guest from outside the hypervisor, so that dwcp and QEMU are judged by the same clock and checks. */
import { setTimeout as delay } from 'node:timers/promises';
import { TickWatch } from '../../src/lab/tick-watch.ts';
import { until } from '../until.ts';

export interface GuestWork {
  /** The guest's own count of its work, before the migration. */
  readonly unitsPerSec: number;
  /** How long the guest would need at that rate to make up for the migration. */
  readonly lostMs: number;
}

export interface GuestObservation {
  /** Absent if the guest does not count its work. */
  readonly work?: GuestWork;
  /** The longest time in which the guest gave no sign of life. */
  readonly downtimeMs: number;
  /** The first sign that the guest's memory is damaged, or null. */
  readonly fault: string | null;
}

export interface GuestObserver {
  /** Resolves when the guest runs steadily. What happens from then on counts. */
  before(): Promise<void>;
  /** Called after the migration. Resolves when the guest has shown that it still works. */
  after(): Promise<GuestObservation>;
  close(): void;
}

const SETTLE_MS = 500;
/** The guest goes on checking its memory for half a second at the destination. */
const TICKS_AFTER = 25;

/** For the guest that counts on its serial port every 20 ms, and checks its own memory. */
export function tickObserver(serialFiles: readonly string[]): GuestObserver {
  const watch = new TickWatch([], () => serialFiles);
  return {
    before: async () => {
      await watch.ready();
      watch.stopFileSearch();
      await delay(SETTLE_MS);
      watch.reset();
    },
    after: async () => {
      const enough = watch.report().operations + TICKS_AFTER;
      await until(() => watch.report().operations >= enough, 'the guest counts on');
      return { downtimeMs: watch.report().longestGapMs, fault: watch.fault };
    },
    close: () => watch.close(),
  };
}
