/** The destination's check that the files which a VM only reads have the source's content here. */
import type { GuestDescription } from '../../../../ports/hypervisor.ts';
import type { Launch, NamedFile } from '../../../../ports/vmm/launch-data.ts';
import type { WarningCollector } from '../../../../protocols/migration/warnings.ts';
import { DwcpError } from '../../../../util/errors.ts';
import { shell } from '../../../../util/shell.ts';
import { type ContentComparison, compareContent } from './content.ts';

/** How long to wait for hashes. A source waits 60 s for its answer, and 25 s in a dry run. */
export const HASH_TIMEOUT_MS = { migration: 45_000, dryRun: 15_000 } as const;

/**
 * Throws if the VM would run on other data here. Returns the description to prepare the VM from, in
 * which no medium to be copied resembles a different file of this host.
 */
export async function requireSameFiles<L extends Launch>(
  description: GuestDescription<L>,
  timeoutMs: number,
): Promise<GuestDescription<L>> {
  const untilMs = performance.now() + timeoutMs;
  const differingDiskNames = new Set<string>();
  for (const namedFile of description.launch.namedFiles) {
    const { file, use, user, content, isDeclared, openAs } = namedFile;
    if (use === 'firmware') continue;
    const verdict = await compareContent(file, content, untilMs);
    if (verdict === 'equal' || (verdict === 'unproven' && isDeclared)) continue;
    if (use === 'copied') differingDiskNames.add(user);
    // QEMU reports a missing file itself, but cannot know how to get back a removed one.
    else if (verdict !== 'missing' || openAs !== null) throw fileMismatchError(namedFile, verdict);
  }
  if (differingDiskNames.size === 0) return description;
  const diskParameters = description.launch.disks;
  const copied = diskParameters.copied.map((disk) =>
    differingDiskNames.has(disk.name) ? { ...disk, likeness: '' } : disk,
  );
  return {
    ...description,
    launch: { ...description.launch, disks: { ...diskParameters, copied } },
  };
}

export async function warnIfFirmwareDiffers(
  launch: Launch,
  warnings: WarningCollector,
): Promise<void> {
  const untilMs = performance.now() + HASH_TIMEOUT_MS.dryRun;
  for (const { file, use, content } of launch.namedFiles) {
    if (use !== 'firmware' || (await compareContent(file, content, untilMs)) !== 'different')
      continue;
    warnings.warn(
      `the firmware ${file} differs on the destination; the VM keeps its own until it is shut down`,
    );
  }
}

function fileMismatchError(
  { file, use, user, isDeclared, openAs }: NamedFile,
  verdict: ContentComparison,
): DwcpError {
  const role = use === 'backing' ? 'a backing file of disk' : 'the medium of disk';
  const name = use === 'boot' ? `${file} (${user})` : `${file}, ${role} "${user}",`;
  const declareSharedHint = `If all hosts share it, declare it with ${shell`--shared-disk ${file}`}.`;
  if (verdict === 'unread') {
    const what = `${name} is large, and the destination is still comparing it with the source's`;
    return new DwcpError('ERR_DWCP_TIMEOUT', what, {
      hint: `The comparison goes on and its result is kept, so try again later. ${declareSharedHint}`,
    });
  }
  if (verdict === 'unproven') {
    const what = `${name} seems to be on shared storage, but the destination sees another file under that name`;
    return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
      hint: `Mount the same storage there, or pass --disks copy. ${declareSharedHint}`,
    });
  }
  const state = verdict === 'missing' ? 'is missing' : 'has other content';
  const copyHint =
    use === 'boot' ? '' : ' A disk that is not declared shared can go along: --disks auto.';
  // A volume of shared storage may be in use on any host, so nothing is to be written over it.
  const remedy = isDeclared
    ? 'Mount or attach the same storage there.'
    : "Put the source's file there, unless a VM of the destination uses the present one.";
  const hint =
    openAs === null
      ? `${remedy}${copyHint}`
      : `Keep the VM running: the file was removed or replaced, and its QEMU may have the only copy. The source can read it as ${openAs}; put that on the destination, unless a VM uses a newer file of that name.${copyHint}`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', `${name} ${state} on the destination`, { hint });
}
