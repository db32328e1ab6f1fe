/**
 * The monitors through which operators reach a VM. After a migration, a monitor on a Unix socket is
 * available at the same path on the new host. Monitors on stdio, pseudo-terminals and TCP ports are
 * dropped.
 */

import { join } from 'node:path';
import { MONITORS_MAX, type Monitor } from '../../ports/qemu/process-setup.ts';
import { expandShortSymlink } from '../host/short-path.ts';
import { storage } from '../storage/storage.ts';
import { type CommandOption, OptionSettings } from '../vmm/command-line.ts';
import { resolveImagePath } from '../vmm/inventory.ts';
import { READY_SOCKET_SUFFIX } from '../vmm/ready.ts';
import { RUN_DIRECTORY_PLACEHOLDER } from '../vmm/run-directory.ts';
import { listeningPath } from './chardevs.ts';
import { chardevMonitorOf } from './launch-arguments.ts';

const MONITOR_OPTIONS = ['qmp', 'qmp-pretty', 'monitor'];
/** The unix-socket monitors of a command line, except the agent's socket `agentSocketPath`. */
export function readMonitors(
  options: readonly CommandOption[],
  workingDirectory: string,
  agentSocketPath: string,
): readonly Monitor[] {
  const sockets = new Map<string, string>();
  for (const { name, value } of options) {
    const settings = OptionSettings.read(value ?? '', 'backend');
    const path = name === 'chardev' ? listeningPath(settings) : null;
    if (path === null) continue;
    sockets.set(settings.get('id') ?? '', path);
  }
  const monitors = options.flatMap((option): readonly Monitor[] => {
    const path = monitorSocketPathOf(option, sockets);
    if (path === null) return [];
    const isInRunDirectory = path.startsWith(RUN_DIRECTORY_PLACEHOLDER);
    return [
      {
        path: isInRunDirectory ? path : resolveImagePath(path, workingDirectory),
        isControl: isQmpMonitorOption(option),
      },
    ];
  });
  return monitors.filter(({ path }) => path !== agentSocketPath).slice(0, MONITORS_MAX);
}

/**
 * Whether somebody besides the agent can send commands to a QEMU. `monitors` are those of its
 * record, and `startupOptions` are its process's.
 */
export function hasOperatorMonitor(
  monitors: readonly Monitor[],
  startupOptions: readonly CommandOption[],
): boolean {
  return monitors.length > 0 || startupOptions.filter(createsLastingMonitor).length > 1;
}

function createsLastingMonitor(option: CommandOption): boolean {
  const value = option.value ?? '';
  if (chardevMonitorOf(option) !== null || value.startsWith('mon:')) return true;
  return (
    MONITOR_OPTIONS.includes(option.name) &&
    value !== 'none' &&
    !value.endsWith(READY_SOCKET_SUFFIX)
  );
}

function monitorSocketPathOf(
  option: CommandOption,
  sockets: ReadonlyMap<string, string>,
): string | null {
  const chardev = chardevMonitorOf(option)?.chardev;
  if (chardev !== undefined) return sockets.get(chardev) ?? null;
  if (!MONITOR_OPTIONS.includes(option.name)) return null;
  const settings = OptionSettings.read(option.value ?? '', 'path');
  // The socket of a monitor that connects belongs to another program.
  if (!settings.isOn('server')) return null;
  return /^unix:(.+)$/.exec(settings.get('path') ?? '')?.[1] ?? null;
}

function isQmpMonitorOption(option: CommandOption): boolean {
  return chardevMonitorOf(option)?.isControl ?? option.name !== 'monitor';
}

/**
 * The arguments that recreate the operator's monitors on a destination QEMU. They listen in its run
 * directory, because a source QEMU on the same host may still be using the original socket paths.
 */
export function monitorArguments(monitors: readonly Monitor[]): readonly string[] {
  return monitors.flatMap((monitor, index) => {
    const socket = {
      backend: 'socket',
      id: `dwcp-monitor-${index}`,
      path: destinationSocketPath(monitor, index),
    };
    const chardev = OptionSettings.of({ ...socket, server: 'on', wait: 'off' }, false);
    // Use `-qmp` or `-monitor`, which every QEMU accepts. `-mon` is deprecated since 11.1, and
    // older QEMUs lack its replacement.
    const option = monitor.isControl ? '-qmp' : '-monitor';
    return ['-chardev', String(chardev), option, `chardev:${socket.id}`];
  });
}

/** The paths at which `symlinkMonitorSockets` will put its links. */
export function monitorLinkPaths(monitors: readonly Monitor[]): readonly string[] {
  return monitors.map(({ path }) => path).filter((path) => path.startsWith('/'));
}

/** The socket to which each of those paths will lead. */
export function monitorSocketsByLinkPath(
  monitors: readonly Monitor[],
  runDirectory: string,
): ReadonlyMap<string, string> {
  const socketInRunDirectory = (monitor: Monitor, index: number): string =>
    destinationSocketPath(monitor, index).replace(RUN_DIRECTORY_PLACEHOLDER, runDirectory);
  return new Map(
    monitors.flatMap((monitor, index) =>
      monitor.path.startsWith('/') ? [[monitor.path, socketInRunDirectory(monitor, index)]] : [],
    ),
  );
}

/**
 * After the migration, symlinks the monitors' original paths to their new sockets. A file that is
 * not a socket is never replaced.
 */
export async function symlinkMonitorSockets(
  monitors: readonly Monitor[],
  runDirectory: string,
): Promise<void> {
  for (const [path, target] of monitorSocketsByLinkPath(monitors, runDirectory)) {
    try {
      if (!(await storage.exists(target)) || !(await isAbsentOrSocket(path))) continue;
      await storage.remove(`${path}.new`);
      await storage.symlink(expandShortSymlink(target), `${path}.new`);
      await storage.rename(`${path}.new`, path);
    } catch {
      // The symlink is optional: the monitor is still reachable at its socket in the VM's run
      // directory.
    }
  }
}

function destinationSocketPath({ path }: Monitor, index: number): string {
  return path.startsWith(RUN_DIRECTORY_PLACEHOLDER)
    ? path
    : join(RUN_DIRECTORY_PLACEHOLDER, `monitor-${index}`);
}

async function isAbsentOrSocket(path: string): Promise<boolean> {
  // A dangling symlink counts as free, because a VM that migrated away leaves one behind.
  return (await storage.statIfPresent(path))?.isSocket() ?? true;
}
