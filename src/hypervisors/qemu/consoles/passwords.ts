/**
 * What becomes of a console's password in a migration. QEMU reveals neither the password, nor
 * whether a monitor has changed it or let it expire.
 */
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';
import { parseConsoleOption } from './arguments.ts';

/** Locks each console that has a password on the command line, until a monitor sets one. */
export function withLockedConsoles(args: readonly string[]): readonly string[] {
  return writeCommandLine(readCommandLine(args).map(withoutPassword));
}

function withoutPassword(option: CommandOption): CommandOption {
  const parsed = parseConsoleOption(option);
  if (parsed?.passwordSource !== 'command line') return option;
  // VNC asks for a password only if told to, and SPICE unless told not to.
  const password = parsed.protocol === 'VNC' ? 'on' : null;
  // The placeholder keeps a leading address or flag as it is spelled.
  const settings = OptionSettings.read(`_,${option.value}`, '_');
  const changed = settings.with({ _: null, 'password-secret': null, password });
  return { name: option.name, value: String(changed) };
}

export function lockedConsoleWarnings(args: readonly string[]): readonly string[] {
  const protocols = readCommandLine(args)
    .flatMap((option) => parseConsoleOption(option) ?? [])
    .filter(({ passwordSource }) => passwordSource === 'monitor')
    .map(({ protocol }) => protocol);
  return [...new Set(protocols)].map(
    (protocol) =>
      `the ${protocol} password cannot be read from QEMU, so the console is locked at the destination until you set it again in the monitor: set_password ${protocol.toLowerCase()} PASSWORD`,
  );
}
