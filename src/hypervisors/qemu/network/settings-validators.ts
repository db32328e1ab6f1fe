/** Validates the network settings, for both the library's options and the configuration file. */
import type { NetworkSettings } from '../../../ports/vmm/host.ts';
import { commandArgument } from '../../../util/input/name.ts';
import { listOf, type Validator } from '../../../util/input/validator.ts';

const interfacePatternValidator: Validator<string> = {
  allowed: 'the name of an interface, which may end in *',
  read: (value) => (typeof value === 'string' && /^(?:[^\s*]+\*?|\*)$/.test(value) ? value : null),
};

const hookCommandValidator: Validator<readonly string[]> = {
  allowed: 'a list of a program and its arguments, such as [/etc/dwcp/network-hook]',
  read: (value) => {
    const args = listOf(commandArgument).read(value);
    return args?.[0] === '' ? null : args;
  },
};

export const NETWORK_VALIDATORS: {
  readonly [K in keyof NetworkSettings]: Validator<NetworkSettings[K]>;
} = {
  allow: listOf(interfacePatternValidator),
  hook: hookCommandValidator,
};
