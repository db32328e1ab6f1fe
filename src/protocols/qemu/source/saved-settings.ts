/** Which of QEMU's migration settings are saved before a migration, and put back after it. */
import type { SavedMigrationSettings } from '../../../ports/qemu/guest.ts';
import type { MigrationSettings, QmpParameterValue } from '../../../ports/vmm/process.ts';
import { command, type QmpSequence } from '../../vmm/qmp-sequence.ts';
import {
  ANNOUNCE_SELF_ARGUMENTS,
  applySettings,
  filterRecord,
  MANAGED_CAPABILITIES,
  MANAGED_PARAMETERS,
  readMigrationSettings,
} from '../../vmm/settings.ts';

/**
 * Returns QEMU's migration settings as they were before dwcp changed them, from the current
 * settings (`currentSettings`) and those that an earlier migration saved.
 */
export function originalSettings(
  currentSettings: MigrationSettings,
  saved: SavedMigrationSettings | null,
): MigrationSettings {
  return overlaySettings(
    currentSettings,
    saved === 'unknown' ? leftoverCapabilityResets(currentSettings) : saved,
  );
}

/**
 * The settings to restore after the migration. A destination passes the `sourceSettings`'s settings, which
 * take precedence.
 */
export function settingsToSave(
  currentSettings: MigrationSettings,
  saved: SavedMigrationSettings | null,
  sourceSettings: MigrationSettings | null,
): MigrationSettings {
  const { capabilities, parameters } = overlaySettings(
    originalSettings(currentSettings, saved),
    sourceSettings,
  );
  const isChanged = (name: string, value: QmpParameterValue): boolean =>
    MANAGED_PARAMETERS.has(name) || value !== currentSettings.parameters[name];
  return { capabilities, parameters: filterRecord(parameters, isChanged) };
}

export function* restoreSettings(saved: SavedMigrationSettings | null): QmpSequence<void> {
  const settings =
    saved === 'unknown' ? leftoverCapabilityResets(yield* readMigrationSettings()) : saved;
  // Announce the VM on the network again, because a destination QEMU announces it as soon as it has
  // loaded, even if the migration is then aborted. The result is ignored, since a VM may have no
  // network.
  yield [command('announce-self', ANNOUNCE_SELF_ARGUMENTS)];
  if (settings !== null) yield* applySettings(settings);
}

/** `base` with the values of `overrides`. Names that `base` lacks are unknown to this QEMU, and are dropped. */
function overlaySettings(
  base: MigrationSettings,
  overrides: MigrationSettings | null,
): MigrationSettings {
  const overlayKnownKeys = <T>(
    own: Readonly<Record<string, T>>,
    other: typeof own = {},
  ): typeof own => ({
    ...own,
    ...filterRecord(other, (name) => Object.hasOwn(own, name)),
  });
  return {
    capabilities: overlayKnownKeys(base.capabilities, overrides?.capabilities),
    parameters: overlayKnownKeys(base.parameters, overrides?.parameters),
  };
}

/**
 * Turns off the capabilities that dwcp left on without saving what they were. dwcp always enables `return-path` and
 * `events`, so unless both are on, the capabilities are the operator's.
 */
function leftoverCapabilityResets({ capabilities }: MigrationSettings): MigrationSettings {
  const hasLeftoverCapabilities =
    capabilities['return-path'] === true && capabilities['events'] === true;
  const names = hasLeftoverCapabilities
    ? MANAGED_CAPABILITIES.filter((name) => name in capabilities)
    : [];
  return { capabilities: Object.fromEntries(names.map((name) => [name, false])), parameters: {} };
}
