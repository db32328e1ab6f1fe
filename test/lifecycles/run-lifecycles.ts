/**
 * Runs VM lives (see vm-lifecycle.ts), a few at a time on the same hosts. The seed decides the actions, but
 * their outcome also depends on timing.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { Hosts } from './hosts.ts';
import { processesOf } from './vm.ts';
import { VmLifecycle } from './vm-lifecycle.ts';

export interface LifecycleReport {
  readonly seed: number;
  /** Null if the run passed. */
  readonly fault: string | null;
  readonly story: readonly string[];
  readonly seconds: number;
}

export interface LifecycleOptions {
  readonly seeds: readonly number[];
  /** No new run starts after this many seconds. Null runs all seeds. */
  readonly seconds: number | null;
  readonly onReport: (report: LifecycleReport) => void;
}

/**
 * Replace the cluster regularly, because agents accumulate migration history. It is also replaced
 * after a failure, which may leave any state.
 */
const LIFECYCLES_PER_CLUSTER = 40;
/** Concurrent runs share the cost of the agents, and are all exposed to their crashes. */
const AT_ONCE = 4;
/** Longer than any single wait, whose own error says more. */
const STUCK_AFTER_MS = 480_000;
const MODES = ['datacenter', 'internet'];

export async function runLifecycles(
  options: LifecycleOptions,
): Promise<readonly LifecycleReport[]> {
  const { seeds, seconds, onReport } = options;
  const endMs = seconds === null ? Number.POSITIVE_INFINITY : performance.now() + seconds * 1000;
  const reports: LifecycleReport[] = [];
  const left = [...seeds];
  const isOver = (): boolean => left.length === 0 || performance.now() > endMs;
  for (let clusters = 0; !isOver(); clusters += 1) {
    const hosts = await Hosts.start(MODES[clusters % MODES.length] ?? '');
    const until = reports.length + LIFECYCLES_PER_CLUSTER;
    const goesOn = (): boolean => !isOver() && reports.length < until && !hosts.areSpoilt;
    const row = async (): Promise<void> => {
      while (goesOn()) {
        const report = await live(left.shift() ?? 0, hosts);
        hosts.areSpoilt ||= report.fault !== null;
        reports.push(report);
        onReport(report);
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, row)).finally(() => hosts.stop());
  }
  return reports;
}

async function live(seed: number, hosts: Hosts): Promise<LifecycleReport> {
  const startedMs = performance.now();
  const lifecycle = new VmLifecycle(seed, hosts);
  let fault: string | null = null;
  try {
    await Promise.race([lifecycle.live(), stuck()]);
  } catch (error) {
    fault = error instanceof Error ? error.message : String(error);
    lifecycle.story.push(...hosts.stderrTail());
  }
  for (const pid of processesOf(lifecycle.name)) process.kill(pid, 'SIGKILL');
  return { seed, fault, story: lifecycle.story, seconds: (performance.now() - startedMs) / 1000 };
}

async function stuck(): Promise<never> {
  await delay(STUCK_AFTER_MS, null, { ref: false });
  throw new Error('the life is stuck');
}
