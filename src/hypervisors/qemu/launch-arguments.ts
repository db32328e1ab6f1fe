/**
 * The portable form of a QEMU command line. Options tied to one process or host are removed. So are options that would
 * let a source run programs on the destination. `startup/allowed-files.ts` checks the paths.
 */

import { ARGUMENT_BYTES_MAX, ARGUMENTS_MAX } from '../../ports/qemu/launch-data.ts';
import { DwcpError } from '../../util/errors.ts';
import {
  type CommandOption,
  OptionSettings,
  optionNameOf,
  readCommandLine,
  writeCommandLine,
} from '../vmm/command-line.ts';
import { RUN_DIRECTORY_PLACEHOLDER } from '../vmm/run-directory.ts';

/** Options tied to one process. The destination's agent adds those that the destination QEMU needs. */
const PER_PROCESS_OPTIONS: ReadonlySet<string> = new Set([
  ...['S', 'daemonize', 's', 'no-shutdown'],
  ...['qmp', 'qmp-pretty', 'mon', 'monitor', 'incoming', 'pidfile', 'loadvm', 'gdb', 'L'],
  ...['D', 'd', 'trace', 'sandbox', 'run-with', 'runas', 'chroot', 'plugin'],
  ...['readconfig', 'add-fd', 'semihosting-config'],
]);

/**
 * Per-process options that are translated instead of dropped. `-no-shutdown` must move with the VM,
 * and a destination accepts it from a peer only in its `-action` spelling.
 */
const PORTABLE_OPTION_BY_NAME: ReadonlyMap<string, CommandOption> = new Map([
  ['no-shutdown', { name: 'action', value: 'shutdown=pause' }],
]);

/** Values that make QEMU run a program. The destination QEMU's sandbox forbids that as well. */
const RUNS_PROGRAM_PATTERN =
  /(?:^|[,=-])(?:exec:|cmd:)|(?:^|,)(?:down)?script=(?!(?:no)?(?:,|$))|(?:^|,)helper=/;

/**
 * Returns those arguments of a running QEMU that are needed to start the same VM on another host.
 */
export function portableArguments(args: readonly string[], runDirectory: string | null): string[] {
  const options = readCommandLine(args);
  const monitors = new Set(options.flatMap((option) => chardevMonitorOf(option)?.chardev ?? []));
  const portableOptions = options.flatMap((option) => {
    const { name, value } = option;
    // Only a file that could not be read is still named. A migration tries again, or refuses.
    if (name === 'readconfig') return [option];
    if (PER_PROCESS_OPTIONS.has(name)) return PORTABLE_OPTION_BY_NAME.get(name) ?? [];
    if (chardevMonitorOf(option) !== null) return [];
    const chardev = OptionSettings.read(value ?? '', 'backend');
    // Drop the chardevs of monitors, except a multiplexed one, which devices such as a serial port
    // also use.
    const isMonitor = monitors.has(chardev.get('id') ?? '') && !chardev.isOn('mux');
    return name === 'chardev' && isMonitor ? [] : [option];
  });
  const portableArgs = writeCommandLine(portableOptions);
  if (runDirectory === null) return portableArgs;
  return portableArgs.map((arg) => arg.replaceAll(runDirectory, RUN_DIRECTORY_PLACEHOLDER));
}

/** A monitor on a `-chardev`, in any of QEMU's three spellings. Null for every other option. */
export function chardevMonitorOf({
  name,
  value,
}: CommandOption): { readonly chardev: string; readonly isControl: boolean } | null {
  if (['qmp', 'qmp-pretty', 'monitor'].includes(name)) {
    const chardev = /^chardev:(.+)$/.exec(value ?? '')?.[1];
    return chardev === undefined ? null : { chardev, isControl: name !== 'monitor' };
  }
  const settings = OptionSettings.read(value ?? '', name === 'mon' ? 'chardev' : 'qom-type');
  const chardev = settings.get('chardev') ?? '';
  if (name === 'mon') return { chardev, isControl: settings.get('mode') === 'control' };
  // QEMU 11.1 replaces `-mon` with these objects.
  const type = name === 'object' ? settings.get('qom-type') : null;
  if (type !== 'monitor-qmp' && type !== 'monitor-hmp') return null;
  return { chardev, isControl: type === 'monitor-qmp' };
}

/** Throws `ERR_DWCP_LIMIT` for what no destination accepts. */
export function requireArgumentLimits(args: readonly string[]): readonly string[] {
  const refuse = (what: string, hint: string): never => {
    throw new DwcpError('ERR_DWCP_LIMIT', `the VM's command line has ${what}`, {
      hint,
      isRetryable: false,
    });
  };
  if (args.length > ARGUMENTS_MAX) {
    refuse(
      `${args.length} arguments, and a migration carries at most ${ARGUMENTS_MAX}`,
      'Hot-plugged devices count too. Unplug some, or restart the VM with fewer options.',
    );
  }
  const at = args.findIndex((arg) => arg.length > ARGUMENT_BYTES_MAX);
  if (at < 0) return args;
  return refuse(
    `a value of ${args[at]?.length} characters after ${args[at - 1]}, and a migration carries at most ${ARGUMENT_BYTES_MAX}`,
    'Restart the VM with a shorter value, or with that value in a file (file=, path=).',
  );
}

/** Throws `ERR_DWCP_PROTOCOL` for a per-process option or a value that would start a program. */
export function checkPeerArguments(args: readonly string[]): readonly string[] {
  for (const [at, arg] of args.entries()) {
    const option = { name: optionNameOf(args[at - 1]), value: arg };
    const isMonitor = chardevMonitorOf(option) !== null;
    const isPerProcess = PER_PROCESS_OPTIONS.has(optionNameOf(arg));
    if (!isPerProcess && !RUNS_PROGRAM_PATTERN.test(arg) && !isMonitor) continue;
    const what = `refusing the command line for the destination QEMU: the destination does not accept the argument "${arg.slice(0, 80)}" from another host`;
    throw new DwcpError('ERR_DWCP_PROTOCOL', what, {
      hint: 'Restart the VM at its source without that argument, then migrate again.',
    });
  }
  return args;
}
