/**
 * The inventory of a domain: every file that its XML or its snapshots name. Migrations, starts and
 * failovers all choose from this one list.
 */

import type { Snapshot } from '../../ports/libvirt/daemon.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import type { FileRole } from '../../ports/volumes.ts';
import { isInsideDirectories } from '../vmm/allow-list.ts';
import { type DomainDisk, disksOf, parseDomainDisk } from './disks/domain-disks.ts';
import { attributeAt, find, findAll, parseXml, textAt } from './xml.ts';

export interface InventoryFile {
  /** What operators call it, as in `--disk NAME=shared`. */
  readonly name: string;
  /** A path, or `POOL/VOLUME` if the pool is not known. A TPM's may be a directory. */
  readonly file: string;
  readonly role: FileRole;
  /** Any other than `raw` may name a backing file in its header. */
  readonly format: string;
  /** libvirt starts the domain without it. */
  readonly isOptional: boolean;
  /** The disk that has it as its source or as a backing file. */
  readonly disk: DomainDisk | null;
}

const NVRAM_DIRECTORY = '/var/lib/libvirt/qemu/nvram';
const TPM_STATE_DIRECTORY = '/var/lib/libvirt/swtpm';
const BOOT_FILE_PATHS = ['os/kernel', 'os/initrd', 'os/dtb', 'os/shim', 'os/acpi/table'];

export function filesOfDomain(
  domain: XmlElement,
  uuid: string = textAt(domain, 'uuid') ?? '',
): readonly InventoryFile[] {
  const nvram = nvramOf(domain);
  const tpms = emulatedTpms(domain).map(
    (backend) => attributeAt(backend, 'source', 'path') ?? `${TPM_STATE_DIRECTORY}/${uuid}`,
  );
  const attributes = (path: string, name: string): readonly string[] =>
    findAll(domain, path).flatMap((each) => each.attributes[name] ?? []);
  const texts = (path: string): readonly string[] => findAll(domain, path).map(({ text }) => text);
  const bootFiles = [
    ...BOOT_FILE_PATHS.flatMap(texts),
    ...attributes('sysinfo/entry', 'file'),
    ...fwCfgFilesOf(attributes('qemu:commandline/qemu:arg', 'value')),
  ];
  const firmware = [...texts('os/loader'), ...attributes('devices/interface/rom', 'file')];
  const templates = entries('firmware', attributes('os/nvram', 'template'));
  return [
    ...disksOf(domain).flatMap(filesOfDisk),
    ...(nvram ? [{ ...entry('nvram', nvram), name: 'nvram' }] : []),
    ...tpms.filter(Boolean).map((path) => ({ ...entry('tpm', path), name: 'tpm' })),
    ...entries('boot', bootFiles),
    ...entries('firmware', firmware),
    ...templates.map((each) => ({ ...each, isOptional: true })),
  ];
}

/** The files of the stored definition that none of the running domain's XMLs has. */
export function unopenedFilesOf(
  definition: XmlElement,
  running: readonly XmlElement[],
): readonly InventoryFile[] {
  const open = new Set(running.flatMap((each) => filesOfDomain(each)).map(({ file }) => file));
  return filesOfDomain(definition).filter(({ file }) => !open.has(file));
}

/** What a revert needs: the disks as they were, their overlays, and the saved memory. */
export function filesOfSnapshot({ xml }: Pick<Snapshot, 'xml'>): readonly InventoryFile[] {
  const root = parseXml(xml);
  const disks = ['domain/devices/disk', 'disks/disk', 'revertDisks/disk']
    .flatMap((path) => findAll(root, path))
    .map(parseDomainDisk)
    .flatMap(({ file, format, isReadOnly }) =>
      file && !isReadOnly ? { ...entry('snapshotDisk', file), format } : [],
    );
  return [...disks, ...entries('snapshotMemory', [attributeAt(root, 'memory', 'file') ?? ''])];
}

export function isFirmwareState({ role }: InventoryFile): boolean {
  return role === 'nvram' || role === 'tpm';
}

export function isWritten(each: InventoryFile): boolean {
  return each.role === 'disk' || isFirmwareState(each);
}

/** An image or a block device of a disk, and not a directory or a volume of an unknown pool. */
export function isDiskImage({ role, disk }: InventoryFile): boolean {
  return disk !== null && (role === 'backing' || disk.file !== null);
}

/** Each host's packages provide such a file, as they do firmware, so it never travels. */
export function isPackaged(file: string): boolean {
  return isInsideDirectories(file, ['/usr']);
}

/** Every file and block device that the disks name, apart from the disks in `excludedFiles`. */
export function diskFilesOf(
  domain: XmlElement,
  excludedFiles: readonly string[] = [],
): readonly string[] {
  return filesOfDomain(domain)
    .filter((each) => isDiskImage(each) && !excludedFiles.includes(each.disk?.file ?? ''))
    .map(({ file }) => file);
}

export function nvramOf(root: XmlElement): string | null {
  const named = findAll(root, 'os/nvram').map((each) => sourcePathOf(each) ?? each.text.trim());
  return named.find(Boolean) ?? impliedNvramOf(root);
}

export function isEmulatedTpm(backend: XmlElement): boolean {
  return backend.attributes['type'] === 'emulator';
}

export function emulatedTpms(domain: XmlElement): readonly XmlElement[] {
  return findAll(domain, 'devices/tpm/backend').filter(isEmulatedTpm);
}

function filesOfDisk(disk: DomainDisk): readonly InventoryFile[] {
  const { name, format, isReadOnly, element } = disk;
  const file = disk.file ?? sourcePathOf(element);
  const isOptional = attributeAt(element, 'source', 'startupPolicy') === 'optional';
  const top = file ? [{ ...entry(isReadOnly ? 'medium' : 'disk', file), name, format }] : [];
  const backing = disk.backingFiles.map((each) => entry('backing', each));
  return [...top, ...backing].map((each) => ({ ...each, isOptional, disk }));
}

/** libvirt before 9.2 chooses the firmware at each start, so its definitions name no NVRAM. */
function impliedNvramOf(root: XmlElement): string | null {
  const isChosenAtStart =
    attributeAt(root, 'os', 'firmware') === 'efi' && !textAt(root, 'os/loader');
  const isStateless =
    attributeAt(root, 'os/loader', 'stateless') === 'yes' || find(root, 'launchSecurity');
  return isChosenAtStart && !isStateless
    ? `${NVRAM_DIRECTORY}/${textAt(root, 'name')}_VARS.fd`
    : null;
}

function sourcePathOf(device: XmlElement): string | undefined {
  const { file, dev, dir, pool, volume, protocol } = find(device, 'source')?.attributes ?? {};
  if (protocol !== undefined) return undefined;
  return file ?? dev ?? dir ?? (pool && `${pool}/${volume}`);
}

function fwCfgFilesOf(args: readonly string[]): readonly string[] {
  return args
    .filter((_, at) => args[at - 1] === '-fw_cfg')
    .flatMap((settings) => /(?:^|,)file=([^,]+)/.exec(settings)?.[1] ?? []);
}

/** QEMU looks for a bare name among its own firmware. */
function entries(role: FileRole, files: readonly string[]): readonly InventoryFile[] {
  return files.filter((file) => file.startsWith('/')).map((file) => entry(role, file));
}

function entry(role: FileRole, file: string): InventoryFile {
  const name = file.slice(file.lastIndexOf('/') + 1);
  return { name, file, role, format: 'raw', isOptional: false, disk: null };
}
