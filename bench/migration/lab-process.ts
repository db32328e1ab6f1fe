/**
 * The driver of `bench migration` and `bench wan-migration`. The migrations run in a child process
 * in the source's network namespace, from which both hosts are reachable. It reports to its parent.
 */
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { stderrTail } from '../../src/hypervisors/vmm/launch.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';

/** The outcome of one migration by the contender with index `contender`. */
export type RunReport<Move> =
  | { readonly type: 'moved'; readonly contender: number; readonly migration: Move }
  | { readonly type: 'failed'; readonly contender: number; readonly error: string };

export interface Rounds<Contender> {
  readonly directory: string;
  readonly contenders: readonly Contender[];
  readonly repetitions: number;
}

interface Lab {
  readonly script: URL;
  /** The command prefix that enters the source's namespace. */
  readonly enter: readonly string[];
  readonly plan: object;
  /** Keeps the terminal's Ctrl-C from the child, which then gets only the parent's SIGTERM. */
  readonly detached?: boolean;
}

/** The most extra rounds that replace rounds with a failure. */
const MAKE_UP_ROUNDS_MAX = 2;
const DONE = 'done';

/** In the parent: runs the child to its end. An error from `onReport` ends the child and the run. */
export function runLabProcess<Report>(
  { script, enter, plan, detached = false }: Lab,
  onReport: (report: Report, reply: (answer: object) => void) => void,
): Promise<void> {
  const command = [...enter, process.execPath, fileURLToPath(script), JSON.stringify(plan)];
  const [first = '', ...rest] = command;
  const child = spawn(first, rest, { stdio: ['ignore', 2, 2, 'ipc'], detached });
  let isDone = false;
  let refused: unknown = null;
  const ended = new Promise<number | null>((resolve, reject) => {
    child.on('error', reject);
    child.on('exit', resolve);
  });
  child.on('message', (message) => {
    try {
      if (message === DONE) isDone = true;
      else onReport(message as Report, (answer) => child.send(answer));
    } catch (error) {
      refused = error;
      child.kill('SIGTERM');
    }
  });
  const stop = async (): Promise<void> => {
    if (child.exitCode === null && child.signalCode === null) child.kill('SIGTERM');
    await ended;
  };
  return withCleanUp(stop, async () => {
    const code = await ended;
    if (refused !== null) throw refused;
    if (isDone && code === 0) return;
    throw new DwcpError(
      'ERR_DWCP_GUEST_FAILED',
      `the benchmark's process on host a ended (${code})`,
    );
  });
}

/** In the child: runs `work` on the parent's plan. */
export async function serveLabProcess<Plan>(work: (plan: Plan) => Promise<void>): Promise<void> {
  const plan = process.argv[2];
  assert(plan !== undefined, 'a benchmark starts this process with its plan');
  await work(JSON.parse(plan) as Plan);
  process.send?.(DONE, () => process.disconnect());
}

/** In the child: the contenders take turns until `repetitions` rounds had no failure. */
export async function runRounds<Contender, Move>(
  { directory, contenders, repetitions }: Rounds<Contender>,
  migrate: (contender: Contender, name: string, index: number) => Promise<Move>,
): Promise<void> {
  const report = (message: RunReport<Move>): void => void process.send?.(message);
  let whole = 0;
  for (let round = 0; whole < repetitions && round < repetitions + MAKE_UP_ROUNDS_MAX; round += 1) {
    let isWhole = true;
    for (const [index, contender] of contenders.entries()) {
      const name = `run-${process.pid}-${round}-${index}`;
      try {
        report({
          type: 'moved',
          contender: index,
          migration: await migrate(contender, name, index),
        });
      } catch (error) {
        if (!(error instanceof DwcpError)) throw error;
        isWhole = false;
        const errorText = `${error.code} ${error.message} ${stderrTail(join(directory, name))}`;
        report({ type: 'failed', contender: index, error: errorText });
      }
    }
    if (isWhole) whole += 1;
  }
}
