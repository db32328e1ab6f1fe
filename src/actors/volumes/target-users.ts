/**
 * Asks every host whether one of its domains has a disk that a migration is to overwrite. The log
 * knows no domain that was not adopted, nor the volumes of one that has been off since.
 */
import { findVolume } from '../../hypervisors/vmm/volumes/inspect.ts';
import type { CopiedDisk } from '../../ports/vmm/disk-parameters.ts';
import type { DomainFile, FoundVolume, VolumeInspector } from '../../ports/volumes.ts';
import { overlaps } from '../../protocols/volumes/identity.ts';
import { otherTargetHint } from '../../protocols/volumes/overwrite.ts';
import { DwcpError, type Outcome } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { call, type Steps, trySteps } from '../../util/steps.ts';
import { backingFilesOf } from './read-files.ts';
import type { TargetUser, TargetVolume, VolumeAnswerTo, VolumeRequest } from './requests.ts';

/** Returns each host's answer, without the hosts that are down. */
export type AskHosts = <R extends VolumeRequest>(
  hosts: readonly string[],
  request: R,
) => Steps<ReadonlyMap<string, Outcome<VolumeAnswerTo<R>>>>;

export function* identifyTarget(host: VolumeInspector, file: string): Steps<TargetVolume | null> {
  const found = yield* findVolume(host, file);
  return found && { file, identity: found.identity, machine: host.machine, localId: found.localId };
}

export function* findTargetUser(
  host: VolumeInspector,
  target: TargetVolume,
  except: string,
): Steps<TargetUser | null> {
  let vmWithUnreadableDisk: TargetUser | null = null;
  for (const domainFile of host.domainFiles ? yield* call(host.domainFiles) : []) {
    const { vm, file } = domainFile;
    if (vm === except) continue;
    // One domain's failing storage must not hide the others.
    const match = yield* trySteps(findInChain(host, domainFile, target));
    if (!match.ok) vmWithUnreadableDisk ??= { vm, file, isUnreadable: true };
    else if (match.value !== null) return { vm, file: match.value };
  }
  return vmWithUnreadableDisk;
}

/** A stopped domain's XML need not name the backing files, which only its images' headers have. */
function* findInChain(
  host: VolumeInspector,
  { file, format }: DomainFile,
  target: TargetVolume,
): Steps<string | null> {
  const backingFiles = yield* backingFilesOf(host.contents, { file, format });
  for (const each of [file, ...(backingFiles ?? [])]) {
    const found = yield* call<FoundVolume | null>((done) => host.find(each, done));
    if (found === null) continue;
    const isSameLocalVolume = target.machine === host.machine && target.localId === found.localId;
    if (isSameLocalVolume || overlaps(found.identity, target.identity)) return each;
  }
  if (backingFiles !== null) return null;
  throw new DwcpError('ERR_DWCP_LOCAL_DISK', `cannot read the backing chain of ${file}`, {
    hint: 'Check its storage.',
  });
}

export function* refuseTargetVolumesInUse(
  ask: AskHosts,
  {
    vm,
    to,
    hosts,
  }: { readonly vm: string; readonly to: string; readonly hosts: readonly string[] },
  copied: readonly CopiedDisk[],
): Steps<void> {
  for (const disk of copied) {
    if (!disk.mayOverwrite || disk.target === null) continue;
    const identifyReplies = yield* ask([to], { type: 'identifyTarget', file: disk.target });
    const target = readReply(disk, to, identifyReplies.get(to));
    if (target === null) continue;
    for (const [host, reply] of yield* ask(hosts, { type: 'findTargetUser', target, except: vm })) {
      const user = readReply(disk, host, reply);
      if (user === null) continue;
      if (user.isUnreadable)
        throw targetMayBeUsedError(disk, host, `cannot read ${user.file}, a disk of "${user.vm}"`);
      const what = `disk "${disk.name}" cannot be written to ${disk.target} on ${to}: "${user.vm}" has its disk ${user.file} there, as defined on ${host}`;
      throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, { hint: otherTargetHint(disk) });
    }
  }
}

/** Null if the host found nothing, or is down. An error rules nothing out. */
function readReply<T>(disk: CopiedDisk, host: string, reply: Outcome<T> | undefined): T | null {
  if (reply?.ok === false) throw targetMayBeUsedError(disk, host, reply.error.message);
  return reply?.value ?? null;
}

function targetMayBeUsedError(disk: CopiedDisk, host: string, why: string): DwcpError {
  const what = `disk "${disk.name}" cannot be written to ${disk.target}: ${host} cannot tell whether one of its domains uses it: ${why}`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `Check the storage of ${host} and try again, or migrate to a new file without --overwrite: ${shell`--disk ${disk.name}=PATH`}.`,
  });
}
