/**
 * Creates a transient systemd scope for a VM. On a systemd host, no other program may create
 * cgroups below the root.
 */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';

/** The unit that shuts the VMs down when the host does. */
export const VM_SHUTDOWN_UNIT = 'dwcp-vms.service';

const SLICE = 'machine.slice';
const SYSTEMD_CALL_TIMEOUT_MS = 5_000;
const SYSTEMD_MANAGER_ARGS = [
  'org.freedesktop.systemd1',
  '/org/freedesktop/systemd1',
  'org.freedesktop.systemd1.Manager',
];

/** Whether the host was booted with systemd, by the same test as sd_booted(3). */
export function wasBootedWithSystemd(): boolean {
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
    ...['call', ...SYSTEMD_MANAGER_ARGS, 'StartTransientUnit', 'ssa(sv)a(sa(sv))', unit, 'fail'],
    ...[String(properties.length), ...properties.flat(), '0'],
  ];
  execFile('busctl', args, { timeout: SYSTEMD_CALL_TIMEOUT_MS }, (error, _output, stderr) => {
    if (error === null) return done(null);
    const why = error.killed ? 'no answer' : stderr.trim() || `busctl: ${error.code}`;
    done(`systemd did not create a scope: ${why}`);
  });
}

/**
 * Makes the host's shutdown spare `unit` until the VMs are shut down. A running unit cannot get a
 * new order, so an empty unit goes between the two, and ends with `unit`.
 */
export function orderUnitToStopAfterVms(
  unit: string,
  done: (refusal: string | null) => void,
): void {
  const properties = [`After=${unit}`, `StopPropagatedFrom=${unit}`, `Before=${VM_SHUTDOWN_UNIT}`];
  const args = [
    `--unit=dwcp-adopted-${unit.replace('@', '-')}.service`,
    `--description=Shutdown order of the VMs that dwcp adopted in ${unit}`,
    ...properties.map((property) => `--property=${property}`),
    ...['--no-block', '--collect', '--remain-after-exit', 'true'],
  ];
  execFile('systemd-run', args, { timeout: SYSTEMD_CALL_TIMEOUT_MS }, (error, _output, stderr) => {
    done(error === null || stderr.includes('already') ? null : stderr.trim() || error.message);
  });
}
