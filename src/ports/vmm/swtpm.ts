/** How a swtpm is set up, whoever has started it. */

export const TPM_VERSIONS = ['2.0', '1.2'] as const;
export type TpmVersion = (typeof TPM_VERSIONS)[number];

/** The options with which swtpm encrypts its state: on disk, and for a migration. */
export const ENCRYPTION_KEY_OPTIONS = ['key', 'migration-key'] as const;

export interface SwtpmSettings {
  readonly version: TpmVersion;
  /** Where it writes its state. Null if that is not a directory (`backend-uri=file://`). */
  readonly statePath: string | null;
  readonly keys: readonly (typeof ENCRYPTION_KEY_OPTIONS)[number][];
  /** It hands its lock over during a migration (`--migration`, from swtpm 0.8 on). */
  readonly handsOverLock: boolean;
}
