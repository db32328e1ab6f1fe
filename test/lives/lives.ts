/**
 * Runs VM lives (see life.ts), a few at a time on the same hosts. The seed decides the actions, but
 * their outcome also depends on timing.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { Hosts } from './hosts.ts';
import { Life } from './life.ts';
import { processesOf } from './vm.ts';

export interface LifeReport {
  readonly seed: number;
  /** Null if the run passed. */
  readonly fault: string | null;
  readonly story: readonly string[];
  readonly seconds: number;
}

export interface LivesOptions {
  readonly seeds: readonly number[];
  /** No new run starts after this many seconds. Null runs all seeds. */
  readonly seconds: number | null;
  readonly onLife: (report: LifeReport) => void;
}

/**
 * Replace the cluster regularly, because agents accumulate migration history. It is also replaced
 * after a failure, which may leave any state.
 */
const LIVES_PER_CLUSTER = 40;
/** Concurrent runs share the cost of the agents, and are all exposed to their crashes. */
const AT_ONCE = 4;
/** Longer than any single wait, whose own error says more. */
const STUCK_AFTER_MS = 480_000;
const MODES = ['datacenter', 'internet'];

export async function lives(options: LivesOptions): Promise<readonly LifeReport[]> {
  const { seeds, seconds, onLife } = options;
  const endMs = seconds === null ? Number.POSITIVE_INFINITY : performance.now() + seconds * 1000;
  const reports: LifeReport[] = [];
  const left = [...seeds];
  const isOver = (): boolean => left.length === 0 || performance.now() > endMs;
  for (let clusters = 0; !isOver(); clusters += 1) {
    const hosts = await Hosts.start(MODES[clusters % MODES.length] ?? '');
    const until = reports.length + LIVES_PER_CLUSTER;
    const goesOn = (): boolean => !isOver() && reports.length < until && !hosts.areSpoilt;
    const row = async (): Promise<void> => {
      while (goesOn()) {
        const report = await live(left.shift() ?? 0, hosts);
        hosts.areSpoilt ||= report.fault !== null;
        reports.push(report);
        onLife(report);
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, row)).finally(() => hosts.stop());
  }
  return reports;
}

async function live(seed: number, hosts: Hosts): Promise<LifeReport> {
  const startedMs = performance.now();
  const life = new Life(seed, hosts);
  let fault: string | null = null;
  try {
    await Promise.race([life.live(), stuck()]);
  } catch (error) {
    fault = error instanceof Error ? error.message : String(error);
    life.story.push(...hosts.stderrTail());
  }
  for (const pid of processesOf(life.name)) process.kill(pid, 'SIGKILL');
  return { seed, fault, story: life.story, seconds: (performance.now() - startedMs) / 1000 };
}

async function stuck(): Promise<never> {
  await delay(STUCK_AFTER_MS, null, { ref: false });
  throw new Error('the life is stuck');
}
