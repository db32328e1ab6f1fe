/** What a destination makes of a VM's launch data, and whether the QEMU that it started matches it. */

import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { LiveVmDefinition } from '../../../ports/vmm/definition.ts';
import { DwcpError } from '../../../util/errors.ts';
import { readCommandLine, writeCommandLine } from '../../vmm/command-line.ts';
import { differenceBetween } from '../../vmm/definition.ts';
import { checkPeerArguments } from '../launch-arguments.ts';
import { withPortableTaps } from '../network/tap-options.ts';

export interface DestinationParameters extends QemuLaunch {
  readonly workingDirectory: string;
  readonly pidFile: string | null;
}

/** Throws `ERR_DWCP_PROTOCOL` for an argument that this host does not accept from another. */
export function destinationParametersOf(launch: QemuLaunch): DestinationParameters {
  const { args, folder, pidFile } = launch;
  // The network scripts are dropped, because this host sets the taps up itself.
  const options = withPortableTaps(readCommandLine(args));
  return {
    ...launch,
    args: checkPeerArguments(writeCommandLine(options)),
    workingDirectory: folder,
    pidFile: pidFile?.startsWith('/') ? pidFile : null,
  };
}

/** Throws `ERR_DWCP_INCOMPATIBLE` when the destination QEMU differs from the source's VM. */
export function requireSameDefinition(
  name: string,
  expected: LiveVmDefinition,
  actual: LiveVmDefinition,
): void {
  const difference = differenceBetween(expected, actual);
  if (difference === null) return;
  const what = `the destination QEMU of "${name}" would differ from the source: ${difference}`;
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: 'Both hosts need the same devices, files and storage, and a QEMU that supports them.',
  });
}
