/** `qemuGuest`. Importing the library does not load its driver; starting a node does. */

import { z } from 'zod';
import type { GuestHandle } from '../../../ports/hypervisor.ts';
import { refuseUnknownOptions } from '../../../util/input/options.ts';
import { commandArgument, path } from '../../../util/input/schemas.ts';
import { validateInput } from '../../../util/input/validate.ts';
import type { QemuGuestOptions } from './qemu-guest.ts';

const OPTION_NAMES = [
  'name',
  'sharedDisks',
  'qmpPath',
  'args',
  'qemu',
  'network',
  'isForeign',
  'mayCreateTpm',
];

const loadDriver = () => import('./qemu-guest.ts');

/** Describes a QEMU VM for `node.adopt`. */
export function qemuGuest(options: QemuGuestOptions): GuestHandle {
  const handle: GuestHandle = {
    kind: 'qemu',
    name: options.name,
    check: () => checkOptions(options),
    describeQemu: async () => (await loadDriver()).describeQemu(options),
    open: async (host) => (await loadDriver()).openQemuGuest(options, host),
  };
  if (!('qmpPath' in options)) return handle;
  return {
    ...handle,
    declareAgain: async (host) => (await loadDriver()).declareAgain(options, host),
    adoptsProcess: true,
  };
}

function checkOptions(options: QemuGuestOptions): void {
  refuseUnknownOptions(options, OPTION_NAMES);
  if ('qmpPath' in options) validateInput(path, 'qmpPath', options.qmpPath);
  else validateInput(z.array(commandArgument), 'args', options.args);
  validateInput(z.array(path), 'sharedDisks', options.sharedDisks ?? []);
}
