/**
 * Asks every host whether one of its domains has a disk that a migration is to overwrite. The log
 * knows no domain that was not adopted, nor the volumes of one that has been off since.
 */
import { z } from 'zod';
import { findVolume } from '../../hypervisors/vmm/volumes/inspect.ts';
import { namedVolumeSchema } from '../../hypervisors/vmm/volumes/schemas.ts';
import type { CopiedDisk } from '../../ports/vmm/disk-parameters.ts';
import type {
  DomainFile,
  FoundVolume,
  IdentifiedVolume,
  VolumeInspector,
} from '../../ports/volumes.ts';
import { overlaps } from '../../protocols/volumes/identity.ts';
import { otherTargetHint } from '../../protocols/volumes/overwrite.ts';
import { DwcpError } from '../../util/errors.ts';
import { type Steps, tryCall } from '../../util/steps.ts';

const pathSchema = z.string().startsWith('/').max(4096);
const targetVolumeSchema = namedVolumeSchema.and(
  z.object({ machine: z.string(), localId: z.string() }),
);
const vmUsingTargetSchema: z.ZodType<VmUsingTarget> = z.object({
  vm: z.string().max(256),
  file: pathSchema,
  isUnreadable: z.boolean().optional(),
});

export const targetVolumeQuerySchema: z.ZodType<TargetVolumeQuery> = z.union([
  z.object({ identify: pathSchema }),
  z.object({ userOf: targetVolumeSchema, except: z.string() }),
]);

interface TargetVolume extends IdentifiedVolume {
  readonly machine: string;
  /** Tells a device without an identity, but only on the same `machine`. */
  readonly localId: string;
}

interface VmUsingTarget extends DomainFile {
  /** The disk may or may not be the target. */
  readonly isUnreadable?: boolean | undefined;
}

export type TargetVolumeQuery =
  | { readonly identify: string }
  | { readonly userOf: TargetVolume; readonly except: string };

/** Returns each host's answer or `DwcpError`, without the hosts that are down. */
export type AskHosts = (
  hosts: readonly string[],
  question: TargetVolumeQuery,
) => Steps<ReadonlyMap<string, unknown>>;

export function* answerTargetVolumeQuery(
  host: VolumeInspector,
  question: TargetVolumeQuery,
): Steps<TargetVolume | VmUsingTarget | null> {
  if ('identify' in question) {
    const { identify: file } = question;
    const found = yield* findVolume(host, file);
    return (
      found && { file, identity: found.identity, machine: host.machine, localId: found.localId }
    );
  }
  const { userOf: target, except } = question;
  let vmWithUnreadableDisk: VmUsingTarget | null = null;
  for (const user of host.domainFiles?.() ?? []) {
    if (user.vm === except) continue;
    // One domain's failing storage must not hide the others.
    const lookup = yield* tryCall<FoundVolume | null>((done) => host.find(user.file, done));
    if (!lookup.ok) vmWithUnreadableDisk ??= { ...user, isUnreadable: true };
    const found = lookup.ok ? lookup.value : null;
    if (found === null) continue;
    const isSameLocalVolume = target.machine === host.machine && target.localId === found.localId;
    if (isSameLocalVolume || overlaps(found.identity, target.identity)) return user;
  }
  return vmWithUnreadableDisk;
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
    const identifyReplies = yield* ask([to], { identify: disk.target });
    const target = readReply(targetVolumeSchema, disk, to, identifyReplies.get(to));
    if (target === null) continue;
    for (const [host, reply] of yield* ask(hosts, { userOf: target, except: vm })) {
      const user = readReply(vmUsingTargetSchema, disk, host, reply);
      if (user === null) continue;
      if (user.isUnreadable)
        throw targetMayBeUsedError(disk, host, `cannot read ${user.file}, a disk of "${user.vm}"`);
      const what = `disk "${disk.name}" cannot be written to ${disk.target} on ${to}: "${user.vm}" has its disk ${user.file} there, as defined on ${host}`;
      throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, { hint: otherTargetHint(disk) });
    }
  }
}

/** Null if the host found nothing, or is down. An error or a malformed reply rules nothing out. */
function readReply<T>(
  schema: z.ZodType<T>,
  disk: CopiedDisk,
  host: string,
  reply: unknown,
): T | null {
  if (reply instanceof DwcpError) throw targetMayBeUsedError(disk, host, reply.message);
  const checked = schema.nullish().safeParse(reply);
  if (!checked.success) throw targetMayBeUsedError(disk, host, 'its answer is malformed');
  return checked.data ?? null;
}

function targetMayBeUsedError(disk: CopiedDisk, host: string, why: string): DwcpError {
  const what = `disk "${disk.name}" cannot be written to ${disk.target}: ${host} cannot tell whether one of its domains uses it: ${why}`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `Check the storage of ${host} and try again, or migrate to a new file without --overwrite: --disk ${disk.name}=PATH.`,
  });
}
