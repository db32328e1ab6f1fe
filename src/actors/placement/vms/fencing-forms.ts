/** Validates the fencing settings, for both the library's options and the configuration file. */
import type { Fencing } from '../../../ports/vms.ts';
import type { Form } from '../../../util/input/form.ts';
import { argument } from '../../../util/input/name.ts';
import { whole } from '../../../util/input/number.ts';

/** A command that does not name the dead host would succeed without fencing that host. */
const command: Form<readonly string[]> = {
  allowed:
    'a list of a program and its arguments that has @HOST@ in it, such as [/etc/dwcp/power-off, "@HOST@"]',
  read: (value) => {
    if (!Array.isArray(value)) return null;
    const words = value.flatMap((word) => argument.read(word) ?? []);
    const namesHost = words.length === 0 || words.some((word) => word.includes('@HOST@'));
    return words.length === value.length && words[0] !== '' && namesHost ? words : null;
  },
};

export const FENCING: { readonly [K in keyof Fencing]: Form<Fencing[K]> } = {
  command,
  afterMs: whole({ min: 0, max: 86_400_000 }),
  timeoutMs: whole({ min: 1, max: 3_600_000 }),
};
