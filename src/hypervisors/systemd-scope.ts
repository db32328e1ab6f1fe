/**
 * Creates a transient systemd scope for a VM. On a systemd host, no other program may create
 * cgroups below the root.
 */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';

const SLICE = 'machine.slice';
const CALL_WITHIN_MS = 5_000;
const MANAGER = [
  'org.freedesktop.systemd1',
  '/org/freedesktop/systemd1',
  'org.freedesktop.systemd1.Manager',
];

/** Whether the host was booted with systemd, by the same test as sd_booted(3). */
export function isManagedBySystemd(): boolean {
  return existsSync('/run/systemd/system');
}

/**
 * Asks systemd for a scope that holds the process; systemd moves the process a moment later, and removes the scope when
 * the process ends. `done` gets null, or why systemd refused. Users other than root ask their own service manager.
 */
export function requestScope(
  unit: string,
  pid: number,
  done: (refusal: string | null) => void,
): void {
  const properties = [
    ['PIDs', 'au', '1', String(pid)],
    ['Slice', 's', SLICE],
    ['Description', 's', 'A guest of dwcp'],
    ['CollectMode', 's', 'inactive-or-failed'],
  ];
  const args = [
    process.getuid?.() === 0 ? '--system' : '--user',
    ...['call', ...MANAGER, 'StartTransientUnit', 'ssa(sv)a(sa(sv))', unit, 'fail'],
    ...[String(properties.length), ...properties.flat(), '0'],
  ];
  execFile('busctl', args, { timeout: CALL_WITHIN_MS }, (error, _output, errors) => {
    if (error === null) return done(null);
    const why = error.killed ? 'no answer' : errors.trim() || `busctl: ${error.code}`;
    done(`systemd did not create a scope: ${why}`);
  });
}
