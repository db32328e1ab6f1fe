/** What a host does about the UEFI variables of its own domain, at a start or a migration. */

import type { FirmwareStateHost } from '../../../ports/libvirt/disks.ts';
import type { LibvirtDriverHost } from '../../../ports/libvirt/host.ts';
import type { DomainLaunch, StateVersion } from '../../../ports/libvirt/launch-data.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { nvramOf } from '../../../protocols/libvirt/files.ts';
import { isMovedNvram } from '../../../protocols/libvirt/shared-nvram.ts';
import { parseXml } from '../../../protocols/libvirt/xml.ts';
import { DwcpError } from '../../../util/errors.ts';
import { call, type Steps } from '../../../util/steps.ts';

/**
 * Returns the path of the copy beside the shared `disk`, if one was made. `versions` are the domain's
 * XML as it runs and as it is defined, and an edit that changes the NVRAM is left alone.
 */
export function* copyLocalNvram(
  { copyNvramBeside }: { readonly copyNvramBeside?: LibvirtDriverHost['copyNvramBeside'] },
  versions: readonly XmlElement[],
  disk: string,
): Steps<string | undefined> {
  const [nvram, ...others] = new Set(versions.map(nvramOf));
  // The log may not know yet that it has moved.
  if (!nvram || others.length > 0 || isMovedNvram(nvram) || !copyNvramBeside) return undefined;
  return (yield* call<string | null>((done) => copyNvramBeside(nvram, disk, done))) ?? undefined;
}

export function* readStateVersion(
  state: FirmwareStateHost | undefined,
  path: string | null,
): Steps<StateVersion | null> {
  if (state === undefined || path === null) return null;
  return yield* call<StateVersion | null>((done) => state.versionOf(path, done));
}

/**
 * For a VM that arrives paused. Its destination has the variables from when the VM was described, and
 * QEMU stores newer ones only once the VM runs.
 */
export function* requireNvramUnchanged(
  state: FirmwareStateHost | undefined,
  { xml, nvram }: DomainLaunch,
): Steps<void> {
  if (nvram === undefined) return;
  if ((yield* readStateVersion(state, nvramOf(parseXml(xml))))?.digest === nvram.digest) return;
  const what = 'the VM changed its UEFI variables during its migration, and was then paused';
  throw new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint: 'Migrate it again.' });
}
