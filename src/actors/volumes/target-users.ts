/**
 * Asks every host whether one of its domains has a disk that a migration is to overwrite. The log
 * knows no domain that was not adopted, nor the volumes of one that has been off since.
 */
import { z } from 'zod';
import { findVolume } from '../../hypervisors/vmm/volumes/inspect.ts';
import { namedVolumeSchema } from '../../hypervisors/vmm/volumes/schemas.ts';
import type { CopiedDisk } from '../../ports/vmm/disk-terms.ts';
import type { DomainFile, FoundVolume, NamedVolume, VolumeHost } from '../../ports/volumes.ts';
import { overlaps } from '../../protocols/volumes/identity.ts';
import { anotherTarget } from '../../protocols/volumes/overwrite.ts';
import { DwcpError } from '../../util/errors.ts';
import { type Steps, tryCall } from '../../util/steps.ts';

const path = z.string().startsWith('/').max(4096);
const targetSchema = namedVolumeSchema.and(z.object({ machine: z.string(), localId: z.string() }));
const userSchema: z.ZodType<DomainFile> = z.object({ vm: z.string().max(256), file: path });

export const targetQuestionSchema: z.ZodType<TargetQuestion> = z.union([
  z.object({ identify: path }),
  z.object({ userOf: targetSchema, except: z.string() }),
]);

interface Target extends NamedVolume {
  readonly machine: string;
  /** Tells a device without an identity, but only on the same `machine`. */
  readonly localId: string;
}

export type TargetQuestion =
  | { readonly identify: string }
  | { readonly userOf: Target; readonly except: string };

/** Returns the answers by host, without those that are down or too old to give one. */
export type AskHosts = (
  hosts: readonly string[],
  question: TargetQuestion,
) => Steps<ReadonlyMap<string, unknown>>;

export function* answerAboutTarget(
  host: VolumeHost,
  question: TargetQuestion,
): Steps<Target | DomainFile | null> {
  if ('identify' in question) {
    const { identify: file } = question;
    const found = yield* findVolume(host, file);
    return (
      found && { file, identity: found.identity, machine: host.machine, localId: found.localId }
    );
  }
  const { userOf: target, except } = question;
  for (const user of host.domainFiles?.() ?? []) {
    if (user.vm === except) continue;
    // One domain's failing storage must not hide the others.
    const looked = yield* tryCall<FoundVolume | null>((done) => host.find(user.file, done));
    const found = looked.ok ? looked.value : null;
    if (found === null) continue;
    const isSameHere = target.machine === host.machine && target.localId === found.localId;
    if (isSameHere || overlaps(found.identity, target.identity)) return user;
  }
  return null;
}

export function* refuseUsedTargets(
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
    const identified = yield* ask([to], { identify: disk.target });
    const { data: target } = targetSchema.safeParse(identified.get(to));
    if (target === undefined) continue;
    for (const [host, said] of yield* ask(hosts, { userOf: target, except: vm })) {
      const { data: user } = userSchema.safeParse(said);
      if (user === undefined) continue;
      const what = `disk "${disk.name}" cannot be written to ${disk.target} on ${to}: "${user.vm}" has its disk ${user.file} there, as defined on ${host}`;
      throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, { hint: anotherTarget(disk) });
    }
  }
}
