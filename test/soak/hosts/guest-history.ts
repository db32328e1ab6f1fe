/**
 * Judges one VM by what its guest has printed on all hosts, and never asks an agent. The guest is
 * scripts/guests/rewriter.S: it prints each tick after writing it to its disk, and boots from the
 * highest tick there. So a repeated tick means a second copy, and a boot from an older one a lost write.
 */
import { Judge } from '../judge.ts';
import type { Verdict } from './verdict.ts';

const COUNT = /(tick|boot) ([0-9a-f]{8})$/;

/** Consecutive ticks on one host. */
interface Run {
  readonly instance: string;
  readonly first: number;
  last: number;
}

export class GuestHistory {
  /** For each boot, the host on which the guest had last counted. */
  readonly hostsBeforeBoots: (string | null)[] = [];
  highestTick = 0;
  /** The host that printed the highest tick. */
  host: string | null = null;
  readonly #vm: string;
  readonly #verdict: Verdict;
  readonly #runs = new Map<string, Run>();
  #runCount = 0;
  #judge = new Judge();

  constructor(vm: string, verdict: Verdict) {
    this.#vm = vm;
    this.#verdict = verdict;
  }

  get boots(): number {
    return this.hostsBeforeBoots.length;
  }

  receive(host: string, line: string): void {
    const where = `${this.#vm} on ${host}`;
    if (line.includes('BAD page')) this.#verdict.fail('no corrupt memory', `${where}: BAD page`);
    else if (line.includes('BAD')) this.#verdict.fail('no lost write', `${where}: BAD block`);
    const [, word, hex = ''] = COUNT.exec(line) ?? [];
    if (word === 'boot') this.#recordBoot(host, Number.parseInt(hex, 16));
    if (word === 'tick') this.#recordTick(host, Number.parseInt(hex, 16));
  }

  #recordBoot(host: string, tick: number): void {
    this.hostsBeforeBoots.push(this.host);
    if (tick >= this.highestTick) return;
    this.#verdict.fail(
      'no lost write',
      `${this.#vm} had written tick ${this.highestTick} on ${this.host}, but booted from ${tick} on ${host}`,
    );
    // The ticks that it now repeats do not show a second copy.
    this.#judge = new Judge();
    this.highestTick = tick;
  }

  /**
   * A migration can split a line, and the parts of two lines can look like a tick. So a tick counts
   * only next to its successor or predecessor.
   */
  #recordTick(host: string, tick: number): void {
    const run = this.#runs.get(host);
    if (run?.last !== tick - 1) {
      this.#runCount += 1;
      this.#runs.set(host, { instance: `${host}#${this.#runCount}`, first: tick, last: tick });
      return;
    }
    // virtlogd delays the output by an unknown time, so only the counters are evidence.
    for (const counter of run.last === run.first ? [run.first, tick] : [tick])
      this.#judge.recordBeat({ instance: run.instance, counter, earliestNs: 0n, latestNs: 0n });
    run.last = tick;
    if (tick > this.highestTick) [this.highestTick, this.host] = [tick, host];
    const { violation } = this.#judge;
    if (violation !== null) this.#verdict.fail('no second copy', `${this.#vm}: ${violation}`);
  }
}
