/**
 * Caches whether unpatched code passes a seed, because many bugs are found by the same few seeds.
 */
import type { SeedRun, SeedRunOptions } from '../campaign/seed-run.ts';
import { Threads } from '../campaign/threads.ts';
import type { SeedJob } from '../campaign/worker.ts';

export class CleanCode {
  readonly #verdicts = new Map<string, boolean>();
  /** The worker thread is reused for consecutive bugs of the same scenario. */
  #current: { readonly scenario: string; readonly thread: Threads } | null = null;

  async passes(scenario: string, seed: number): Promise<boolean> {
    const key = `${scenario} ${seed}`;
    if (!this.#verdicts.has(key)) {
      const thread = await this.#threadOf(scenario);
      await thread.run<SeedJob, SeedRun>([{ kind: 'seed', seed }], ({ report }) => {
        this.#verdicts.set(key, report.ok);
        return true;
      });
    }
    return this.#verdicts.get(key) === true;
  }

  async close(): Promise<void> {
    await this.#current?.thread.close();
    this.#current = null;
  }

  async #threadOf(scenario: string): Promise<Threads> {
    if (this.#current?.scenario === scenario) return this.#current.thread;
    await this.close();
    const options: SeedRunOptions = {
      scenario,
      checkDeterminism: false,
      commit: '',
      simulate: {},
      records: false,
    };
    const thread = new Threads(new URL('../campaign/worker.js', import.meta.url), options, 1);
    this.#current = { scenario, thread };
    return thread;
  }
}
