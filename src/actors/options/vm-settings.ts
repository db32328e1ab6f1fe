/** Validates the settings of fencing and shutdown, for the library and the configuration file. */

import type { ShutdownSettings } from '../../ports/shutdown.ts';
import type { FenceDevice, Fencing } from '../../ports/vms.ts';
import { commandArgument, nodeId } from '../../util/input/name.ts';
import { integerInRange, keyword } from '../../util/input/number.ts';
import type { Validator } from '../../util/input/validator.ts';
import { record } from '../../util/input/validator.ts';

/**
 * The fencing command must contain `@HOST@`. A command that does not name the dead host could
 * succeed without powering that host off.
 */
const fenceCommandValidator: Validator<readonly string[]> = {
  allowed:
    'a list of a program and its arguments that has @HOST@ in it, such as [/etc/dwcp/power-off, "@HOST@"]',
  read: (value) => {
    if (!Array.isArray(value)) return null;
    const args = value.flatMap((arg) => commandArgument.read(arg) ?? []);
    const isEmptyOrHasHostPlaceholder =
      args.length === 0 || args.some((arg) => arg.includes('@HOST@'));
    return args.length === value.length && args[0] !== '' && isEmptyOrHasHostPlaceholder
      ? args
      : null;
  },
};

const fenceDevicesValidator: Validator<Readonly<Record<string, FenceDevice>>> = {
  allowed:
    'a map from host names to a fence agent and its one-line options other than action, such as { host-a: { agent: fence_ipmilan, ip: 192.0.2.1 } }, with quotes around a value such as "1.10"',
  isSecret: true,
  read: (value) => {
    const fenceDeviceByHost = record.read(value);
    const isValid = Object.entries(fenceDeviceByHost ?? {}).every(
      ([host, device]) => nodeId.read(host) === host && isFenceDevice(device),
    );
    return isValid ? (fenceDeviceByHost as Readonly<Record<string, FenceDevice>> | null) : null;
  },
};

/** An option that named an action, or held a second line, could make a test power the host off. */
function isFenceDevice(value: unknown): boolean {
  const device = record.read(value) ?? {};
  const isOption = ([name, setting]: readonly [string, unknown]): boolean =>
    /^(?!action$|option$)\w[\w-]*$/i.test(name) &&
    // YAML reads the outlet 1.10 as 1.1.
    (['string', 'boolean'].includes(typeof setting) || Number.isSafeInteger(setting)) &&
    !/\p{Cc}/u.test(String(setting));
  const { agent } = device;
  return typeof agent === 'string' && agent !== '' && Object.entries(device).every(isOption);
}

export const FENCING_VALIDATORS: {
  readonly [K in keyof Fencing]-?: Validator<Required<Fencing>[K]>;
} = {
  command: fenceCommandValidator,
  hosts: fenceDevicesValidator,
  monitorMs: integerInRange({ min: 0, max: 86_400_000 }),
  afterMs: integerInRange({ min: 0, max: 86_400_000 }),
  timeoutMs: integerInRange({ min: 1, max: 3_600_000 }),
  shutdownMs: integerInRange({ min: 0, max: 86_400_000 }),
};

export const SHUTDOWN_VALIDATORS: {
  readonly [K in keyof ShutdownSettings]: Validator<ShutdownSettings[K]>;
} = {
  vms: keyword(['stop', 'migrate']),
  timeoutMs: integerInRange({ min: 1_000, max: 3_600_000 }),
};
