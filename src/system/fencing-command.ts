/** Runs the operator's fencing command. */
import { spawn } from 'node:child_process';
import { type Completion, DwcpError, failed, succeeded } from '../util/errors.ts';

const COMPLAINT_MAX = 500;

/**
 * Succeeds once the command has exited with 0. The returned function kills the command, which then
 * counts as failed.
 */
export function runFencingCommand(
  command: readonly string[],
  host: string,
  done: Completion<void>,
): () => void {
  const [program = '', ...args] = command.map((arg) => arg.replaceAll('@HOST@', host));
  let complaint = '';
  let hasEnded = false;
  const end = (problem: string | null): void => {
    if (hasEnded) return;
    hasEnded = true;
    const what = [problem, complaint.trim()].filter(Boolean).join(': ');
    const error = new DwcpError('ERR_DWCP_NOT_OWNER', what);
    queueMicrotask(() => done(problem === null ? succeeded(undefined) : failed(error)));
  };
  let pid: number | undefined;
  try {
    // The command gets a process group of its own: a child that outlived it could power a host off much later.
    const child = spawn(program, args, { stdio: ['ignore', 'ignore', 'pipe'], detached: true });
    ({ pid } = child);
    child.once('error', ({ message }) => end(message));
    child.once('close', (code, killedBy) =>
      end(code === 0 ? null : `${program} ended with ${killedBy ?? code}`),
    );
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      complaint = (complaint + text).slice(-COMPLAINT_MAX);
    });
  } catch (error) {
    end(`${program} did not start: ${error instanceof Error ? error.message : error}`);
  }
  return () => {
    if (hasEnded) return;
    end(`${program} timed out`);
    try {
      if (pid !== undefined) process.kill(-pid, 'SIGKILL');
    } catch {
      // The process group has just ended.
    }
  };
}
