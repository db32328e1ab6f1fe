/** Advice that the hints of several errors share. */

/** Follows every hint that asks for an empty data directory, since migrated disks are stored in it. */
export const KEEP_OLD_DIRECTORY =
  'Keep the old directory: its disks/ may hold the only current images of VMs.';
