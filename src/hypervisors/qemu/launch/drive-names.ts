/** QEMU's default names for drives without an id, derived from interface, bus and unit. */
import { type CommandOption, Settings } from '../../vmm/command-line.ts';

/** Shorthand drive options and their `-drive` equivalents. */
const SHORT_FORMS: ReadonlyMap<string, Readonly<Record<string, string>>> = new Map([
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

const SCSI_UNITS = 7;

/** The settings of a `-drive` or of a shorthand such as `-hda`. Null for every other option. */
export function driveSettings({ name, value }: CommandOption): Settings | null {
  if (name === 'drive') return Settings.read(value ?? '', 'file');
  const short = SHORT_FORMS.get(name);
  if (short === undefined || value === null) return null;
  return Settings.of({ ...short, file: value }, false);
}

/** Numbers the drives of one command line in its order. */
export class DriveNames {
  readonly #taken = new Set<string>();
  readonly #ideUnits: number;

  constructor(machine: string) {
    this.#ideUnits = machine.startsWith('pc-q35') ? 1 : 2;
  }

  next(drive: Settings): string {
    const kind = drive.get('if') ?? 'ide';
    const units = this.#unitsOf(kind);
    const index = Number(drive.get('index') ?? Number.NaN);
    let bus = Number(drive.get('bus') ?? 0);
    let unit = Number(drive.get('unit') ?? Number.NaN);
    if (!Number.isNaN(index)) [bus, unit] = [Math.floor(index / units), index % units];
    const isFixed = !Number.isNaN(unit);
    if (!isFixed) unit = 0;
    while (!isFixed && this.#taken.has(`${kind} ${bus} ${unit}`)) {
      unit += 1;
      if (unit >= units) [bus, unit] = [bus + 1, 0];
    }
    this.#taken.add(`${kind} ${bus} ${unit}`);
    return drive.get('id') ?? nameOf(kind, bus, unit, drive.get('media') === 'cdrom');
  }

  #unitsOf(kind: string): number {
    if (kind === 'ide') return this.#ideUnits;
    return kind === 'scsi' ? SCSI_UNITS : Number.POSITIVE_INFINITY;
  }
}

function nameOf(kind: string, bus: number, unit: number, isDisc: boolean): string {
  if (kind !== 'ide' && kind !== 'scsi') return `${kind}${unit}`;
  return `${kind}${bus}-${isDisc ? 'cd' : 'hd'}${unit}`;
}

/** The inverse of `nameOf`. A custom name yields `if=none`, because a device attaches such a drive. */
export function interfaceSettingsOf(name: string): Readonly<Record<string, string>> {
  const [, kind, bus, media, unit] = /^(ide|scsi)(\d+)-(cd|hd)(\d+)$/.exec(name) ?? [];
  if (kind !== undefined && bus !== undefined && unit !== undefined) {
    return { if: kind, bus, unit, media: media === 'cd' ? 'cdrom' : 'disk' };
  }
  const [, other, index] = /^(virtio|floppy|sd|pflash|mtd)(\d+)$/.exec(name) ?? [];
  if (other !== undefined && index !== undefined) return { if: other, index };
  return { if: 'none', id: name };
}
