/**
 * Gives the migration records of older releases today's shape, before they are validated. A
 * migration can outlast any number of upgrades, because its VM's processes do.
 */
import { EMPTY_LAUNCH } from '../../ports/vmm/launch-data.ts';
import type { MigrationParameters } from '../../protocols/migration/types.ts';
import { fieldsOf } from '../../protocols/vmm/answers.ts';

export type Fields = Readonly<Record<string, unknown>>;

export function upgradeFreezeRecord(stored: Fields): Fields {
  const { kind } = fieldsOf(stored['reference']);
  return { hasWritableDisks: mayHaveUndescribedDisks(kind), ...stored };
}

/** Before 0.3.0 only a held migration stored its options, and 0.3.0 kept a changed limit beside them. */
export function upgradeOutgoingRecord({ maxBandwidth, ...stored }: Fields): Fields {
  // Nobody knows any more what the operator allowed, so the migration takes no risk.
  const asked = {
    to: stored['to'],
    allowPostcopy: false,
    ...(maxBandwidth !== undefined && { maxBandwidth }),
  };
  return { asked, ...stored };
}

/**
 * Launch data from before 0.3.0 may lack parts that every destination now requires. Without its
 * digest key such a migration is aborted before a driver sees it.
 */
export function withOutdatedLaunch(
  { digestKey: _, ...parameters }: Omit<MigrationParameters, 'launch'>,
  stored: Fields,
): MigrationParameters {
  const { hasWritableDisks = mayHaveUndescribedDisks(parameters.guestKind) } = stored;
  const launch = { ...EMPTY_LAUNCH, hasWritableDisks: hasWritableDisks === true };
  return { ...parameters, launch };
}

/** Before 0.3.0 nothing said whether a domain writes to storage. */
function mayHaveUndescribedDisks(kind: unknown): boolean {
  return kind === 'libvirt';
}
