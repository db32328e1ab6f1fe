/** The settings of fencing, shutdown and networks, for the library and the configuration file. */

import { z } from 'zod';
import {
  commandArgument,
  described,
  integerInRange,
  keyword,
  nodeId,
} from '../../util/input/schemas.ts';

/** A program and its arguments, or nothing. */
const command = z.array(commandArgument).refine(([program]) => program !== '');

// An option that named an action, or held a second line, could make a test power the host off.
const FENCE_OPTION_PATTERN = /^(?!action$|option$)\w[\w-]*$/i;
const oneLine = z.string().regex(/^\P{Cc}*$/u);

const fenceDevice = z
  .object({ agent: oneLine.min(1) })
  // No fractions, because YAML reads the outlet 1.10 as 1.1.
  .catchall(z.union([oneLine, z.boolean(), z.int()]))
  .refine((device) => Object.keys(device).every((key) => FENCE_OPTION_PATTERN.test(key)));

export const FENCING_OPTIONS = {
  /** A command that does not name the dead host could succeed without powering that host off. */
  command: described(
    'a list of a program and its arguments that has @HOST@ in it, such as [/etc/dwcp/power-off, "@HOST@"]',
    command.refine((args) => args.length === 0 || args.some((arg) => arg.includes('@HOST@'))),
  ),
  hosts: described(
    'a map from host names to a fence agent and its one-line options other than action, such as { host-a: { agent: fence_ipmilan, ip: 192.0.2.1 } }, with quotes around a value such as "1.10"',
    z.record(nodeId, fenceDevice),
    { isSecret: true },
  ),
  monitorMs: integerInRange({ min: 0, max: 86_400_000 }),
  afterMs: integerInRange({ min: 0, max: 86_400_000 }),
  timeoutMs: integerInRange({ min: 1, max: 3_600_000 }),
  shutdownMs: integerInRange({ min: 0, max: 86_400_000 }),
};

export const SHUTDOWN_OPTIONS = {
  vms: keyword(['stop', 'migrate']),
  timeoutMs: integerInRange({ min: 1_000, max: 3_600_000 }),
};

export const NETWORK_OPTIONS = {
  allow: z.array(
    z.string('the name of an interface, which may end in *').regex(/^(?:[^\s*]+\*?|\*)$/),
  ),
  hook: described(
    'a list of a program and its arguments, such as [/etc/dwcp/network-hook]',
    command,
  ),
};
