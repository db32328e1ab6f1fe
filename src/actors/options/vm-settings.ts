/** Validates the settings of fencing and shutdown, for the library and the configuration file. */

import type { ShutdownSettings } from '../../ports/shutdown.ts';
import type { Fencing } from '../../ports/vms.ts';
import type { Form } from '../../util/input/form.ts';
import { argument } from '../../util/input/name.ts';
import { whole, word } from '../../util/input/number.ts';

/**
 * The fencing command must contain `@HOST@`. A command that does not name the dead host could
 * succeed without powering that host off.
 */
const command: Form<readonly string[]> = {
  allowed:
    'a list of a program and its arguments that has @HOST@ in it, such as [/etc/dwcp/power-off, "@HOST@"]',
  read: (value) => {
    if (!Array.isArray(value)) return null;
    const args = value.flatMap((arg) => argument.read(arg) ?? []);
    const namesHost = args.length === 0 || args.some((arg) => arg.includes('@HOST@'));
    return args.length === value.length && args[0] !== '' && namesHost ? args : null;
  },
};

export const FENCING: { readonly [K in keyof Fencing]-?: Form<Required<Fencing>[K]> } = {
  command,
  afterMs: whole({ min: 0, max: 86_400_000 }),
  timeoutMs: whole({ min: 1, max: 3_600_000 }),
  shutdownMs: whole({ min: 0, max: 86_400_000 }),
};

export const SHUTDOWN: { readonly [K in keyof ShutdownSettings]: Form<ShutdownSettings[K]> } = {
  vms: word(['stop', 'migrate']),
  timeoutMs: whole({ min: 1_000, max: 3_600_000 }),
};
