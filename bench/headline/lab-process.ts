/**
 * The headline's migrations run in a child process in the source's network namespace, from which
 * both hosts are reachable. It reports to its parent.
 */
import { spawn } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';

interface Lab {
  readonly script: URL;
  /** The command prefix that enters the source's namespace. */
  readonly enter: readonly string[];
  readonly plan: object;
}

const DONE = 'done';

/** In the parent: runs the child to its end. An error from `onReport` ends the child and the run. */
export function runLabProcess<Report>(
  { script, enter, plan }: Lab,
  onReport: (report: Report) => void,
): Promise<void> {
  const command = [...enter, process.execPath, fileURLToPath(script), JSON.stringify(plan)];
  const [first = '', ...rest] = command;
  // Detached, so that the terminal's Ctrl-C reaches the child only as the parent's SIGTERM.
  const child = spawn(first, rest, { stdio: ['ignore', 2, 2, 'ipc'], detached: true });
  let isDone = false;
  let refused: unknown = null;
  const ended = new Promise<number | null>((resolve, reject) => {
    child.on('error', reject);
    child.on('exit', resolve);
  });
  child.on('message', (message) => {
    try {
      if (message === DONE) isDone = true;
      else onReport(message as Report);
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
