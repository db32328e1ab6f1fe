/**
 * How the pages of one migration travel. `v3` follows the link's settings. `v1` is the baseline for
 * measurements and ignores them: one stream, every page whole, zstd at level 3.
 */
export type TransferProfile = 'v1' | 'v3';

export const TRANSFER_PROFILES: readonly TransferProfile[] = ['v1', 'v3'];
