/**
 * Gives the migration records of older releases today's shape, before they are validated. A
 * migration can outlast any number of upgrades, because its VM's processes do.
 */
import { fieldsOf } from '../../protocols/vmm/answers.ts';

export type Fields = Readonly<Record<string, unknown>>;

export function upgradeFreezeRecord(stored: Fields): Fields {
  return { hasWritableDisks: mayHaveUndescribedDisks(stored), ...stored };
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

/** The launch data in a source's own record. */
export function upgradeLaunchJson(launchJson: string, stored: Fields): string {
  const launch: Fields = JSON.parse(launchJson);
  if ('hasWritableDisks' in launch || !mayHaveUndescribedDisks(stored)) return launchJson;
  return JSON.stringify({ ...launch, hasWritableDisks: true });
}

/** Before 0.3.0 nothing said whether a domain writes to storage. */
function mayHaveUndescribedDisks({ reference }: Fields): boolean {
  return fieldsOf(reference)['kind'] === 'libvirt';
}
