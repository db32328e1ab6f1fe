/** The settings of fencing, shutdown and networks, for the library and the configuration file. */

import { z } from 'zod';
import { SETTINGS } from '../../protocols/settings/table.ts';
import { commandArgument, described, nodeId } from '../../util/input/schemas.ts';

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
  monitorMs: SETTINGS['fencing.monitorMs'].schema,
  afterMs: SETTINGS['fencing.afterMs'].schema,
  timeoutMs: SETTINGS['fencing.timeoutMs'].schema,
  shutdownMs: SETTINGS['fencing.shutdownMs'].schema,
};

export const SHUTDOWN_OPTIONS = {
  vms: SETTINGS['shutdown.vms'].schema,
  timeoutMs: SETTINGS['shutdown.timeoutMs'].schema,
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
