/** Names what happens to a console's password in a migration, because QEMU does not reveal it. */
import { readCommandLine } from '../../vmm/command-line.ts';
import { type ConsoleOption, parseConsoleOption } from './arguments.ts';

export function passwordWarnings(args: readonly string[]): readonly string[] {
  const consoles = readCommandLine(args).flatMap((option) => parseConsoleOption(option) ?? []);
  return [...new Set(consoles.flatMap((each) => warningOf(each) ?? []))];
}

function warningOf({ protocol, passwordSource }: ConsoleOption): string | null {
  switch (passwordSource) {
    case 'monitor':
      return `the ${protocol} password cannot be read from QEMU, so the console is locked at the destination until you set it again in the monitor: set_password ${protocol.toLowerCase()} PASSWORD`;
    case 'command line':
      return `the ${protocol} console arrives with the password of the command line: QEMU does not tell whether a monitor has set another, or let it expire`;
    case null:
      return null;
  }
}
