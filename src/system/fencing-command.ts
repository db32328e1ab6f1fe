/** Runs the operator's fencing command. */
import { spawn } from 'node:child_process';
import type { Fencing } from '../ports/vms.ts';

const COMPLAINT_MAX = 500;

/** Resolves with null once the command has exited with 0, and else with what went wrong. `signal` kills the command. */
export function runFencingCommand(
  { command, timeoutMs }: Fencing,
  host: string,
  signal: AbortSignal,
): Promise<string | null> {
  const [program = '', ...words] = command.map((word) => word.replaceAll('@HOST@', host));
  return new Promise((resolve) => {
    // The command gets a process group of its own: a child that outlived it could power a host off much later.
    const child = spawn(program, words, { stdio: ['ignore', 'ignore', 'pipe'], detached: true });
    let complaint = '';
    const end = (problem: string | null): void => {
      clearTimeout(timer);
      signal.removeEventListener('abort', kill);
      resolve(problem && [problem, complaint.trim()].filter(Boolean).join(': '));
    };
    const kill = (): void => {
      end(`${program} did not end in time`);
      try {
        if (child.pid !== undefined) process.kill(-child.pid, 'SIGKILL');
      } catch {
        // The group has just ended.
      }
    };
    const timer = setTimeout(kill, timeoutMs);
    signal.addEventListener('abort', kill);
    child.once('error', ({ message }) => end(message));
    child.once('close', (code, killedBy) =>
      end(code === 0 ? null : `${program} ended with ${killedBy ?? code}`),
    );
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      complaint = (complaint + text).slice(-COMPLAINT_MAX);
    });
  });
}
