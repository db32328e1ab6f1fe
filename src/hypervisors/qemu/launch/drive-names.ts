/** QEMU's default names for drives without an id, derived from interface, bus and unit. */
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';

/** Shorthand drive options and their `-drive` equivalents. */
const DRIVE_SHORTHANDS: ReadonlyMap<string, Readonly<Record<string, string>>> = new Map([
  ['hda', { index: '0', media: 'disk' }],
  ['hdb', { index: '1', media: 'disk' }],
  ['hdc', { index: '2', media: 'disk' }],
  ['hdd', { index: '3', media: 'disk' }],
  ['cdrom', { index: '2', media: 'cdrom' }],
  ['fda', { if: 'floppy', index: '0' }],
  ['fdb', { if: 'floppy', index: '1' }],
  ['pflash', { if: 'pflash' }],
  ['mtdblock', { if: 'mtd' }],
  ['sd', { if: 'sd' }],
]);

const SCSI_UNITS_PER_BUS = 7;

/** The settings of a `-drive` or of a shorthand such as `-hda`. Null for every other option. */
export function driveSettings({ name, value }: CommandOption): OptionSettings | null {
  if (name === 'drive') return OptionSettings.read(value ?? '', 'file');
  const shorthandSettings = DRIVE_SHORTHANDS.get(name);
  if (shorthandSettings === undefined || value === null) return null;
  return OptionSettings.of({ ...shorthandSettings, file: value }, false);
}

/** Numbers the drives of one command line in its order. */
export class DriveNamer {
  readonly #takenAddresses = new Set<string>();
  readonly #ideUnitsPerBus: number;

  constructor(machine: string) {
    this.#ideUnitsPerBus = machine.startsWith('pc-q35') ? 1 : 2;
  }

  next(drive: OptionSettings): string {
    const kind = drive.get('if') ?? 'ide';
    const unitsPerBus = this.#unitsPerBusOf(kind);
    const index = Number(drive.get('index') ?? Number.NaN);
    let bus = Number(drive.get('bus') ?? 0);
    let unit = Number(drive.get('unit') ?? Number.NaN);
    if (!Number.isNaN(index)) [bus, unit] = [Math.floor(index / unitsPerBus), index % unitsPerBus];
    const hasExplicitUnit = !Number.isNaN(unit);
    if (!hasExplicitUnit) unit = 0;
    while (!hasExplicitUnit && this.#takenAddresses.has(`${kind} ${bus} ${unit}`)) {
      unit += 1;
      if (unit >= unitsPerBus) [bus, unit] = [bus + 1, 0];
    }
    this.#takenAddresses.add(`${kind} ${bus} ${unit}`);
    return drive.get('id') ?? defaultDriveName(kind, bus, unit, drive.get('media') === 'cdrom');
  }

  #unitsPerBusOf(kind: string): number {
    if (kind === 'ide') return this.#ideUnitsPerBus;
    return kind === 'scsi' ? SCSI_UNITS_PER_BUS : Number.POSITIVE_INFINITY;
  }
}

function defaultDriveName(kind: string, bus: number, unit: number, isCdrom: boolean): string {
  if (kind !== 'ide' && kind !== 'scsi') return `${kind}${unit}`;
  return `${kind}${bus}-${isCdrom ? 'cd' : 'hd'}${unit}`;
}

/** The inverse of `defaultDriveName`. A custom name yields `if=none`, because a device attaches such a drive. */
export function interfaceSettingsOf(name: string): Readonly<Record<string, string>> {
  const [, kind, bus, media, unit] = /^(ide|scsi)(\d+)-(cd|hd)(\d+)$/.exec(name) ?? [];
  if (kind !== undefined && bus !== undefined && unit !== undefined) {
    return { if: kind, bus, unit, media: media === 'cd' ? 'cdrom' : 'disk' };
  }
  const [, otherInterface, index] = /^(virtio|floppy|sd|pflash|mtd)(\d+)$/.exec(name) ?? [];
  if (otherInterface !== undefined && index !== undefined) return { if: otherInterface, index };
  return { if: 'none', id: name };
}
