/** Commands and observes a Debian guest (`scripts/guests/debian.mjs`) through its serial port. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import { TickWatch } from '../../../src/lab/tick-watch.ts';
import type { GuestObserver } from '../../migration/guest-observer.ts';
import { until } from '../../until.ts';
import type { Site } from '../site.ts';
import type { DebianGuest } from './debian-roles.ts';
import { consoleSocket } from './linux-domain.ts';
import { serialFiles } from './saved-guest.ts';

const ANSWER_WITHIN_MS = 1_800_000;
/** Units of work after the guest is restored or migrated. */
const UNITS_AS_PROOF = 10;
/** A restored guest runs slowly at first, because TCG must translate its code again. */
const SETTLE_MS = 500;
const BASELINE_MS = 3_000;

/** The guest's ticks give the downtime, and its own count of its work shows how much it lost. */
export function debianObserver(site: Site, { role, load }: DebianGuest): GuestObserver {
  const shell = new GuestShell(site, role.name);
  let unitsPerSec = 0;
  let start = shell.progress();
  const countRate = async (): Promise<number> => {
    const first = shell.progress();
    await delay(BASELINE_MS);
    const last = shell.progress();
    return ((last.units - first.units) * 1000) / (last.atMs - first.atMs);
  };
  return {
    before: async () => {
      await shell.ready();
      if (load !== undefined) await shell.run(load);
      await shell.works(UNITS_AS_PROOF);
      await delay(SETTLE_MS);
      unitsPerSec = role.unitsPerSec ?? (await countRate());
      shell.reset();
      start = shell.progress();
    },
    after: async () => {
      await shell.works(UNITS_AS_PROOF);
      const { units, atMs } = shell.progress();
      const workedMs = ((units - start.units) * 1000) / unitsPerSec;
      const downtimeMs = shell.report().longestGapMs;
      await shell.run(role.check);
      const work = { unitsPerSec, lostMs: Math.max(0, atMs - start.atMs - workedMs) };
      return { downtimeMs, work, fault: shell.fault };
    },
    close: () => shell.close(),
  };
}

/** Each wait also ends at the guest's first fault. */
export class GuestShell extends TickWatch {
  readonly #site: Site;
  readonly #name: string;
  #progress = { units: 0, atMs: 0 };
  #isDone = false;

  constructor(site: Site, name: string) {
    const files = serialFiles(site, name);
    super([], () => files);
    this.#site = site;
    this.#name = name;
  }

  /** The units of work so far, and when the last was reported. */
  progress(): { readonly units: number; readonly atMs: number } {
    return this.#progress;
  }

  async run(command: string): Promise<void> {
    this.#isDone = false;
    const input = connect(this.#site.hostOf(this.#name).file(consoleSocket(this.#name)));
    try {
      await once(input, 'connect');
      // The output is read from the log, which has none missing after a migration.
      input.resume().write(`${command.replace(/\n */g, ' ')}\n`);
      await this.#until(() => this.#isDone, `the guest runs: ${command}`);
    } finally {
      input.destroy();
    }
  }

  async works(units: number): Promise<void> {
    this.report();
    const wanted = this.#progress.units + units;
    await this.#until(() => this.#progress.units >= wanted, 'the guest works');
    this.stopFileSearch();
  }

  protected override onOtherLine(line: string): void {
    if (line === 'done') this.#isDone = true;
    if (line === 'served')
      this.#progress = { units: this.#progress.units + 1, atMs: performance.now() };
  }

  async #until(isReached: () => boolean, what: string): Promise<void> {
    await until(() => isReached() || this.fault !== null, what, { withinMs: ANSWER_WITHIN_MS });
  }
}
