/** Finds the files of a stopped VM, starting from those that its definition names. */

import { basename } from 'node:path';
import type { OpenImage } from '../../../ports/ownership/history.ts';
import type { LoggedVm, NamedVmFile, StoppedVm, VmFile } from '../../../ports/stopped-vm.ts';
import { isPackaged } from '../../../protocols/libvirt/files.ts';
import { readQcow2Links } from '../../../protocols/vmm/disks/qcow2-links.ts';
import { cannotCopyError } from '../../../protocols/vmm/disks/selection.ts';
import { isDeclaredShared } from '../../../protocols/volumes/declared.ts';
import { findStateFiles } from '../../libvirt/real/state-files.ts';
import { fingerprintOfImage, inspectImage, isDevice } from '../../storage/image-files.ts';
import { pathExists } from '../../storage/storage.ts';
import { readBackingChain, readFileHead } from '../../vmm/allowed-paths.ts';
import { deviceIdOf } from '../../vmm/definition.ts';

const DISK_NAME_CHARS_MAX = 56;

export async function readInventory(
  logged: LoggedVm,
  named: readonly NamedVmFile[],
): Promise<Omit<StoppedVm, 'definition'>> {
  const { spec } = logged;
  const isShared = (file: string): boolean =>
    spec.kind !== 'memory' && isDeclaredShared(file, spec.sharedDisks);
  const files: VmFile[] = [];
  const images: OpenImage[] = [];
  const add = async (name: string, file: string, use: VmFile['use']): Promise<void> => {
    if (files.some((each) => each.file === file)) return;
    files.push(await examine({ name: unusedName(name, files), file, use }, isShared(file)));
  };
  // The written files come first, so that none is taken for a backing file.
  const written = named.filter(({ use }) => use !== 'readOnly');
  for (const each of [...written, ...named.filter(({ use }) => use === 'readOnly')]) {
    const { file, use } = each;
    if (use === 'readOnly' && !(await isVmsOwn(file))) continue;
    const known = logged.images.find((image) => image.file === file);
    // A live migration names a plain QEMU VM's disk by its drive, and knows an old image by that name.
    const name = spec.kind === 'qemu' && known?.drive ? deviceIdOf(known.drive) : each.name;
    const chain = await (use === 'state' ? findStateFiles : chainOf)(each, isShared(file));
    const [top, ...rest] = chain;
    if (top === undefined) continue;
    await add(name, top, use);
    for (const other of rest) await add(basename(other), other, use === 'state' ? use : 'readOnly');
    if (use === 'readOnly') continue;
    const { drive, format } = known ?? { drive: each.name, format: each.format ?? '' };
    const backingFiles = use === 'disk' ? rest : [];
    images.push({
      drive: drive ?? each.name,
      file,
      format,
      backingFiles,
      isShared: isShared(file),
    });
  }
  return { files, images };
}

/** False for a host's own firmware and disc drives, and for a disc that is gone. */
async function isVmsOwn(file: string): Promise<boolean> {
  if (isPackaged(file)) return false;
  return (await pathExists(file)) && !(await isDevice(file));
}

/** The image and its backing files. Throws if a local one has data that these lack. */
async function chainOf(
  { name, file, format }: NamedVmFile,
  isShared: boolean,
): Promise<readonly string[]> {
  // A raw image starts with whatever its guest wrote there.
  if (format === 'raw') return [file];
  if (!isShared && format !== null && format !== 'qcow2')
    throw cannotCopyError(name, `its format is ${format}, and only raw and qcow2 are copied`);
  const chain = await readBackingChain(file);
  for (const image of isShared ? [] : chain) {
    const problem = readQcow2Links(await readFileHead(image))?.problem;
    if (problem) throw cannotCopyError(name, `${image} has ${problem}`);
  }
  return chain;
}

async function examine(
  vmFile: Pick<VmFile, 'name' | 'file' | 'use'>,
  isShared: boolean,
): Promise<VmFile> {
  const { name, file, use } = vmFile;
  const unexamined = { ...vmFile, isShared, sizeBytes: 0, usedBytes: 0, writtenMs: 0 };
  if (isShared) return { ...unexamined, likeness: null };
  const found = await inspectImage(file);
  if (found === null) throw cannotCopyError(name, `${file} is not a file or device on the source`);
  const { fileBytes: sizeBytes, writtenMs } = found;
  const usedBytes = found.isDevice ? sizeBytes : Math.min(sizeBytes, found.usedBytes);
  // State counts as a read-only file that no host has, because it is replaced and never reused.
  const likeness = use === 'readOnly' ? await fingerprintOfImage(file) : null;
  const facts = { sizeBytes, usedBytes, writtenMs };
  return { ...unexamined, ...facts, likeness: use === 'disk' ? null : (likeness ?? '') };
}

function unusedName(wanted: string, files: readonly VmFile[]): string {
  const base = wanted.replace(/^[^\w]|[^\w.-]/g, '_').slice(0, DISK_NAME_CHARS_MAX);
  let name = base;
  for (let count = 2; files.some((each) => each.name === name); count += 1)
    name = `${base}-${count}`;
  return name;
}
