/**
 * What a host of 0.3.0 listens for in a migration. Without it, that host takes this one for an older
 * release, and refuses, warns or does less. Also what this host must allow for in such a
 * peer. This file goes with 0.3.0.
 */

/** In the launch data of plain QEMU: the source can send pages while the destination QEMU starts. */
export const QEMU_LAUNCH_FOR_0_3_0 = { awaitsStart: true } as const;

/** The options of a migration that 0.3.0 obeys. It ignores a VM's rules in any case. */
export const MIGRATE_OPTIONS_OF_0_3_0: readonly string[] = [
  ...['to', 'maxDowntimeMs', 'maxDowntimeCeilingMs', 'throttlePercentMax', 'allowPostcopy'],
  ...['maxBandwidth', 'verify', 'profile', 'disks', 'diskChoices', 'overwriteDisks', 'hold'],
  ...['cutoverAt', 'holdIntervalMs', 'sharedRam', 'ignoreRules'],
];

/** In a `PrepareReply` that accepts. */
export const PREPARE_REPLY_FOR_0_3_0 = { canRecheck: true } as const;

/** In `Remarks.honoured`: every part of the launch data that a source asks to have confirmed. */
export const HONOURED_FOR_0_3_0: readonly string[] = [
  ...['attachments', 'confinement', 'namedFiles', 'settings', 'bitmaps'],
  ...['snapshots', 'checkpoints', 'portData'],
];

/**
 * Whether a `DigestBlock` comes from a source of 0.3.0. Its healthy VM can differ, after free-page
 * hints or a late update of steal time, and it destroys its copy whatever the result.
 */
export function mayDifferFalsely(block: { readonly keepsCopy?: boolean | null }): boolean {
  return !block.keepsCopy;
}
