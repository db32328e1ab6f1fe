/** Advice that the hints of several errors share. */

/**
 * Appended to every hint that tells the operator to start with an empty data directory, because
 * migrated VM disks are stored in that directory.
 */
export const KEEP_OLD_DATA_DIRECTORY_HINT =
  'Keep the old directory: its disks/ may hold the only current images of VMs.';
