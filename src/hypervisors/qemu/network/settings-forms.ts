/** Validates the network settings, for both the library's options and the configuration file. */
import type { NetworkSettings } from '../../../ports/vmm/host.ts';
import { type Form, listOf } from '../../../util/input/form.ts';
import { argument } from '../../../util/input/name.ts';

const pattern: Form<string> = {
  allowed: 'the name of an interface, which may end in *',
  read: (value) => (typeof value === 'string' && /^(?:[^\s*]+\*?|\*)$/.test(value) ? value : null),
};

const hook: Form<readonly string[]> = {
  allowed: 'a list of a program and its arguments, such as [/etc/dwcp/network-hook]',
  read: (value) => {
    const args = listOf(argument).read(value);
    return args?.[0] === '' ? null : args;
  },
};

export const NETWORK: { readonly [K in keyof NetworkSettings]: Form<NetworkSettings[K]> } = {
  allow: listOf(pattern),
  hook,
};
