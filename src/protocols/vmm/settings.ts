/** QEMU's migration capabilities and parameters. They outlast a migration, and `savevm` and `loadvm` obey them too. */
import type {
  MigrationSettings,
  QmpArguments,
  QmpParameterValue,
} from '../../ports/vmm/process.ts';
import {
  command,
  type QmpCommand,
  type QmpSequence,
  runCommands,
  tryCommands,
} from './qmp-sequence.ts';

/**
 * The largest `downtime-limit` that QEMU accepts. It is set once the VM is paused, so that QEMU
 * sends all remaining pages at once.
 */
export const UNLIMITED_DOWNTIME_MS = 2_000_000;

/** The arguments of `announce-self`: five announcements, with growing pauses in milliseconds. */
export const ANNOUNCE_SELF_ARGUMENTS: QmpArguments = {
  initial: 50,
  max: 550,
  rounds: 5,
  step: 100,
};

/** The capabilities that a dwcp migration may turn on. */
export const MANAGED_CAPABILITIES = [
  'return-path',
  'events',
  'late-block-activate',
  'pause-before-switchover',
  'x-ignore-shared',
  'postcopy-ram',
  'auto-converge',
  'switchover-ack',
] as const;

/**
 * Parameters that dwcp resets, because an operator's values would change the stream or the time of
 * the switchover.
 */
const PARAMETER_RESET_VALUES = { 'tls-creds': '', mode: 'normal', 'avail-switchover-bandwidth': 0 };

/** Every parameter that a migration may set, in 0.3.0 also the throttle's. Only these are restored. */
export const MANAGED_PARAMETERS: ReadonlySet<string> = new Set([
  ...Object.keys(PARAMETER_RESET_VALUES),
  ...['max-bandwidth', 'max-postcopy-bandwidth', 'downtime-limit', 'throttle-trigger-threshold'],
  ...['cpu-throttle-initial', 'cpu-throttle-increment', 'max-cpu-throttle'],
]);

/**
 * The options that decide which QEMU migration capabilities are turned on. Each is false by
 * default.
 */
export interface MigrationFeatures {
  /**
   * dwcp has pages in flight that QEMU takes for delivered, or may give this stream up and begin
   * another. So QEMU should not finish it unasked.
   */
  readonly controlsSwitchover?: boolean;
  /**
   * Disks are being copied, so QEMU must wait in its `pre-switchover` state before it releases the
   * disks.
   */
  readonly hasDisks?: boolean;
  /**
   * dwcp copies the shared RAM itself, so QEMU must leave it out of its stream (`x-ignore-shared`).
   * A source sets that capability later, at its switchover.
   */
  readonly isDirect?: boolean;
  /**
   * Prepares QEMU for post-copy. That changes the migration stream's format from the first byte, so
   * dwcp cannot parse the stream.
   */
  readonly mayPostcopy?: boolean;
}

export function* readMigrationSettings(): QmpSequence<MigrationSettings> {
  const answers = yield* runCommands(
    command('query-migrate-capabilities'),
    command('query-migrate-parameters'),
  );
  const [capabilities, parameters] = answers as [
    readonly { capability: string; state: boolean }[],
    Record<string, QmpParameterValue>,
  ];
  return {
    capabilities: Object.fromEntries(capabilities.map((each) => [each.capability, each.state])),
    parameters: filterRecord(parameters, (_, value) => typeof value !== 'object'),
  };
}

export function setCapabilitiesCommand(
  wantedCapabilities: MigrationSettings['capabilities'],
): QmpCommand {
  const capabilities = Object.entries(wantedCapabilities).map(([capability, state]) => ({
    capability,
    state,
  }));
  return command('migrate-set-capabilities', { capabilities });
}

/**
 * QEMU 8.1 and later do not pause the VM until the destination acknowledges the switchover. dwcp's
 * destination never does, and the source ends the wait by pausing the VM itself. The direct path
 * needs no such wait, because it starts QEMU's migration only to pause the VM.
 */
export function needsSwitchoverAck(features: MigrationFeatures): boolean {
  const { controlsSwitchover = false, hasDisks = false, isDirect = false } = features;
  return !isDirect && (controlsSwitchover || hasDisks);
}

/**
 * Configures QEMU for a migration. Every capability is checked, because the operator may
 * have turned on any of them. Save the operator's values first, with `MigrationSettingsRestorer`.
 */
export function* prepareMigration(
  side: 'source' | 'destination',
  features: MigrationFeatures = {},
): QmpSequence<void> {
  yield* runCommands(...commandsToPrepare(yield* readMigrationSettings(), side, features));
}

/** The commands of `prepareMigration` for a QEMU whose settings are known. */
export function commandsToPrepare(
  currentSettings: MigrationSettings,
  side: 'source' | 'destination',
  features: MigrationFeatures,
): readonly QmpCommand[] {
  const { hasDisks = false, isDirect = false } = features;
  const wantedCapabilities: Record<(typeof MANAGED_CAPABILITIES)[number], boolean | undefined> = {
    'return-path': true,
    events: true,
    // The destination locks its disks only when the VM runs, so after an abort the source can still
    // use them.
    'late-block-activate': side === 'destination',
    'pause-before-switchover': hasDisks,
    'x-ignore-shared': isDirect && side === 'destination',
    'postcopy-ram': features.mayPostcopy,
    'auto-converge': false,
    'switchover-ack': needsSwitchoverAck(features),
  };
  const states: Readonly<Record<string, boolean | undefined>> = {
    ...wantedCapabilities,
    // dwcp's own bitmaps of copied disks must not migrate. `enableBitmapMigration` selects the operator's.
    'dirty-bitmaps': !hasDisks && currentSettings.capabilities['dirty-bitmaps'],
  };
  // QEMU takes about 10 ms to read the whole list, so only the changes are sent.
  const changes = Object.entries(currentSettings.capabilities).flatMap(([name, isOn]) =>
    isOn === (states[name] ?? false) ? [] : [[name, !isOn] as const],
  );
  const differsFromCurrent = (name: string, value: unknown) =>
    (currentSettings.parameters[name] ?? value) !== value;
  const parametersToReset = filterRecord<unknown>(PARAMETER_RESET_VALUES, differsFromCurrent);
  return [
    setCapabilitiesCommand(Object.fromEntries(changes)),
    ...(Object.keys(parametersToReset).length > 0
      ? [command('migrate-set-parameters', parametersToReset)]
      : []),
  ];
}

/**
 * Applies every setting that this QEMU accepts. Settings from another host may need a feature that
 * this QEMU lacks, and one refused setting must not leave dwcp's own values in place.
 */
export function* applySettings({ capabilities, parameters }: MigrationSettings): QmpSequence<void> {
  // QEMU answers much faster than it reads, so only the changes are sent.
  const currentSettings = yield* readMigrationSettings();
  const changed = filterRecord(
    parameters,
    (name, value) => value !== currentSettings.parameters[name],
  );
  const [capabilitiesAccepted, parametersAccepted] = yield* tryCommands(
    setCapabilitiesCommand(
      filterRecord(capabilities, (name, isOn) => isOn !== currentSettings.capabilities[name]),
    ),
    command('migrate-set-parameters', changed),
  );
  for (const [name, value] of parametersAccepted ? [] : Object.entries(changed)) {
    yield* tryCommands(command('migrate-set-parameters', { [name]: value }));
  }
  if (capabilitiesAccepted) return;
  const names = Object.keys(capabilities);
  yield* runCommands(
    setCapabilitiesCommand(Object.fromEntries(names.map((name) => [name, false]))),
  );
  // QEMU lists a capability before those that depend on it.
  for (const name of names.filter((each) => capabilities[each])) {
    yield* tryCommands(setCapabilitiesCommand({ [name]: true }));
  }
}

export function filterRecord<T>(
  values: Readonly<Record<string, T>>,
  isKept: (name: string, value: T) => boolean,
): Record<string, T> {
  return Object.fromEntries(Object.entries(values).filter(([name, value]) => isKept(name, value)));
}
