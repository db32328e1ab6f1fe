/** Queries the memory guest directly, so that the agent's polling does not share the measurement window. */
import { setTimeout as delay } from 'node:timers/promises';
import type { z } from 'zod';
import {
  connectControl,
  type GuestControlClient,
  type GuestWorkloadReport,
  okReplySchema,
  workloadReportSchema,
} from '../../src/hypervisors/memory/control.ts';
import { listGuestPidFiles } from '../../src/hypervisors/memory/guest-files.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';

const WINDOW_MS = 20;

export class GuestProbe {
  readonly #control: GuestControlClient;

  private constructor(control: GuestControlClient) {
    this.#control = control;
  }

  /** Connects to a guest of the agent with this data directory. */
  static async open(dataDir: string, name: string): Promise<GuestProbe> {
    const path = socketPath(dataDir, name);
    const control = await toPromise<GuestControlClient>((done) =>
      connectControl(path, () => true, done),
    );
    return new GuestProbe(control);
  }

  report(): Promise<GuestWorkloadReport> {
    return this.#ask('report', workloadReportSchema);
  }

  async resetGap(): Promise<void> {
    await this.#ask('reset-gap', okReplySchema);
  }

  /** The guest's dirty rate over `durationMs`, in bytes of distinct pages per second. */
  async rateOver(durationMs: number): Promise<number> {
    await this.report();
    await delay(durationMs);
    return (await this.report()).dirtyBytesPerSec;
  }

  /** The write rate in bytes per second until `isOver`. The last window is dropped, as the guest may have stopped. */
  async rateUntil(isOver: () => boolean): Promise<number> {
    let bytes = 0;
    let durationMs = 0;
    await this.report();
    let sinceMs = performance.now();
    for (;;) {
      await delay(WINDOW_MS);
      // A stopped guest does not answer, so only the earlier windows count.
      const report = isOver() ? null : await this.report().catch(() => null);
      if (report === null || isOver()) break;
      const nowMs = performance.now();
      bytes += (report.dirtyBytesPerSec * (nowMs - sinceMs)) / 1000;
      durationMs += nowMs - sinceMs;
      sinceMs = nowMs;
    }
    return durationMs === 0 ? 0 : (bytes * 1000) / durationMs;
  }

  close(): void {
    this.#control.close();
  }

  #ask<T>(command: string, schema: z.ZodType<T>): Promise<T> {
    return toPromise((done) => this.#control.ask(command, schema, done));
  }
}

function socketPath(dataDir: string, name: string): string {
  const found = listGuestPidFiles(dataDir).find((file) => file.name === name);
  if (found !== undefined) return found.socketPath;
  throw new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `no guest "${name}" in ${dataDir}`);
}
