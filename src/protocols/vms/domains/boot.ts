/** Decides whether a domain may boot on a given host. */
import type { DomainSpec } from '../../../ports/domains.ts';
import type { VmHistory } from '../../../ports/ownership/history.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { unsharedWritableFiles, writableFilesOfSpec } from '../../libvirt/definition.ts';
import { homeHostOf } from './knowledge.ts';

/** The only host on which the domain can boot; null if all that it writes to is shared. */
export function onlyBootableHost(spec: DomainSpec, history: VmHistory | null): string | null {
  if (!spec.isSaved && unsharedWritableFiles(spec).length === 0) return null;
  return homeHostOf(spec, history) ?? spec.host;
}

/** Why the domain must not boot on `host`, or null. */
export function refusalToBoot(
  vm: string,
  spec: DomainSpec,
  host: string,
  history: VmHistory | null,
): DwcpError | null {
  const home = homeHostOf(spec, history);
  if (spec.renamedTo !== undefined) return renamedDomainError(vm, spec.renamedTo, spec.host);
  const [local] = spec.isSaved ? ['its saved memory'] : unsharedWritableFiles(spec);
  const isOverruled = history !== null && (spec.currentAt ?? -1) >= history.revision;
  const unreportedOn = isOverruled ? null : (history?.unreportedOn ?? null);
  const lacksLocalFiles = local !== undefined && home !== host;
  // The home may have the older disks, so no error must send the operator there.
  if (unreportedOn !== null && (unreportedOn !== host || lacksLocalFiles))
    return outdatedDomainFilesError(
      vm,
      `the current disks of "${vm}" are on "${unreportedOn}", which has not reported their names`,
    );
  if (lacksLocalFiles) {
    const place = home === null ? 'the host where it last ran' : `"${home}"`;
    return outdatedDomainFilesError(vm, `"${vm}" has ${local} on ${place}, not on "${host}"`);
  }
  if (history === null || isOverruled) return null;
  const files = writableFilesOfSpec(spec);
  for (const { file, formerFiles } of history.images) {
    const outdatedFile = files.find((each) => formerFiles.includes(each));
    if (outdatedFile === undefined || files.includes(file)) continue;
    return outdatedDomainFilesError(
      vm,
      `"${vm}" last wrote to ${file}, but its definition names ${outdatedFile}`,
    );
  }
  return null;
}

function renamedDomainError(vm: string, name: string, host: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" was renamed to "${name}" on "${host}"`, {
    hint: `Use that name. If another VM has it, run on ${host}: ${shell`virsh domrename ${name} NAME`}`,
  });
}

export function outdatedDomainFilesError(vm: string, what: string): DwcpError {
  const adopt = shell`dwcp vm adopt --libvirt ${vm} --disks-are-current`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `Started this way, the VM could boot from outdated files. Start it where it last ran. Or give it the right disks with "virsh define" on a host that has them, and run there: ${adopt}`,
  });
}
