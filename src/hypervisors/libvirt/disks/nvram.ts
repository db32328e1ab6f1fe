/** The first step in moving a protected domain's UEFI variables, at a start or a migration. */

import type { LibvirtDriverHost } from '../../../ports/libvirt/host.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { nvramOf } from '../../../protocols/libvirt/definition.ts';
import { isMovedNvram } from '../../../protocols/libvirt/shared-nvram.ts';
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
