/** A shell that waits for this agent's end, and then runs `bin/clear-ignore-shared.js`. */
import { spawn } from 'node:child_process';
import type { Socket } from 'node:net';
import { fileURLToPath } from 'node:url';
import type { IgnoreSharedGuard } from '../../../ports/vmm/process.ts';

const PROGRAM = fileURLToPath(
  new URL('../../../../../bin/clear-ignore-shared.js', import.meta.url),
);

/** `monitor` tells that program how to reach QEMU. */
export function startIgnoreSharedGuard(pid: number, monitor: readonly string[]): IgnoreSharedGuard {
  const command = [process.execPath, PROGRAM, String(pid), ...monitor];
  const guard = spawn('/bin/sh', ['-c', 'read -r _ || exec "$@"', 'dwcp-guard', ...command], {
    stdio: ['pipe', 'ignore', 'ignore'],
    detached: true,
  });
  // The migration can do without: this agent or the next one turns the capability off too.
  guard.on('error', () => {}).unref();
  const pipe = guard.stdin as Socket | null;
  pipe?.on('error', () => {}).unref();
  return { dismiss: () => void pipe?.end('\n'), trigger: () => void pipe?.end() };
}
