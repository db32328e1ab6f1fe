/** A VM's launch data, as it is sent and stored. It is parsed here once, by the schema of the VM's kind. */

import { isDeepStrictEqual } from 'node:util';
import type { z } from 'zod';
import { pickDiskDescription } from '../../hypervisors/vmm/disk-parameters.ts';
import { hasVolumeName } from '../../hypervisors/vmm/volumes/schemas.ts';
import type { DiskDescription, MigratedKind } from '../../ports/hypervisor.ts';
import { domainLaunchSchema } from '../../ports/libvirt/launch-data.ts';
import { qemuLaunchSchema } from '../../ports/qemu/launch-data.ts';
import { stoppedLaunchSchema } from '../../ports/stopped-vm.ts';
import { type Launch, launchSchema } from '../../ports/vmm/launch-data.ts';
import { protocolViolation } from '../../protocols/migration/errors.ts';
import { DwcpError } from '../../util/errors.ts';
import { formatValue } from '../../util/input/invalid.ts';
import { mainIssueOf, PARSE_OPTIONS } from '../../util/input/validate.ts';

const SCHEMA_BY_KIND: Readonly<Record<MigratedKind, z.ZodType<Launch>>> = {
  memory: launchSchema,
  qemu: qemuLaunchSchema,
  libvirt: domainLaunchSchema,
  stopped: stoppedLaunchSchema,
};

/** For the parts whose limits a healthy source can exceed. */
const HINT_BY_PART: Readonly<Record<PropertyKey, string>> = {
  attachments: 'Name interfaces with letters, digits, ".", "-" and "_".',
  namedFiles: 'Shorten long backing chains.',
};

/** Throws `ERR_DWCP_PROTOCOL` if a part is missing or malformed, or if the copied disks are not `disks`. */
export function parseLaunch(
  kind: MigratedKind,
  value: unknown,
  disks: readonly DiskDescription[] = [],
): Launch {
  const { data: launch, error } = SCHEMA_BY_KIND[kind].safeParse(value, PARSE_OPTIONS);
  if (error) throw invalidPartError(mainIssueOf(error).path);
  if (!isDeepStrictEqual(launch.disks.copied.map(pickDiskDescription), disks))
    throw invalidPartError(['disks']);
  if (!launch.sourceVolumes.every(hasVolumeName)) throw invalidPartError(['sourceVolumes']);
  return launch;
}

function invalidPartError(path: readonly PropertyKey[]): DwcpError {
  const what = `the source's description of the VM has no valid ${formatValue(path.join('.'))}`;
  const hint = HINT_BY_PART[path[0] ?? ''];
  return hint ? new DwcpError('ERR_DWCP_PROTOCOL', what, { hint }) : protocolViolation(what);
}
