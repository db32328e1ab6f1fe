/**
 * What a host of 0.4.0 listens for in a migration. Without it, that host takes this one for an older
 * release. This file goes with 0.4.0.
 */

/** In a `PrepareReply` that accepts. Otherwise the source refuses to migrate, or verifies less. */
export const PREPARE_REPLY_FOR_0_4_0 = {
  usesDigestKey: true,
  takesDigestRuns: true,
  takesDiskRuns: true,
  readsRamBack: true,
} as const;

/** Otherwise the destination only reports a difference, and does not pause the VM. */
export const DIGEST_BLOCK_FOR_0_4_0 = { keepsCopy: true } as const;
