/**
 * Checks where the paths that another host names lead on this one. On shared storage the other host
 * also writes the links and the headers of images.
 */

import { basename, dirname, join } from 'node:path';
import {
  isInsideDirectories,
  pathNotAllowedError,
  refusal,
} from '../../protocols/vmm/allow-list.ts';
import { QCOW2_HEADER_READ_BYTES, readQcow2Links } from '../../protocols/vmm/disks/qcow2-links.ts';
import { DwcpError } from '../../util/errors.ts';
import { storage } from '../storage/storage.ts';

/** libvirt's own limit. */
const BACKING_CHAIN_LENGTH_MAX = 200;

export interface PathPolicy {
  readonly vm: string;
  /** The setting that lists the directories. */
  readonly settingKey: string;
  /** Where images and their backing files may lie. */
  readonly directories: readonly string[];
  /** How to allow a file that cannot be checked. */
  readonly overrideHint: string;
}

/** Judges the path only by its spelling. */
export function checkPathListed(path: string, { vm, settingKey, directories }: PathPolicy): void {
  if (!isInsideDirectories(path, directories)) throw pathNotAllowedError(vm, path, settingKey);
}

export async function checkPathAllowed(path: string, policy: PathPolicy): Promise<void> {
  const { vm, settingKey, directories, overrideHint } = policy;
  checkPathListed(path, policy);
  // Only this host's root writes to these, and their links lead anywhere.
  if (isInsideDirectories(path, ['/dev', '/usr']) && !isInsideDirectories(path, ['/dev/shm']))
    return;
  const target = await resolveLinks(path);
  if (!(await staysInside(path, target, directories)))
    throw pathNotAllowedError(vm, `${target}, by the link ${path}`, settingKey);
  const stats = await storage.statIfPresent(target);
  const isDeviceOrFifo = stats?.isBlockDevice() || stats?.isCharacterDevice() || stats?.isFIFO();
  if (isDeviceOrFifo && !isInsideDirectories(target, ['/dev']))
    throw refusal(vm, `the special file ${path}`, overrideHint);
}

/** Checks the header of an image that is not raw, and with `followsBackingChain` its backing files too. */
export async function checkQcow2References(
  path: string,
  policy: PathPolicy,
  followsBackingChain: boolean,
  depth = 0,
): Promise<void> {
  const links = readQcow2Links(await readFileHead(path));
  if (links === null) return;
  const problem = depth > BACKING_CHAIN_LENGTH_MAX ? 'an endless backing chain' : links.problem;
  if (problem !== null)
    throw refusal(policy.vm, `the image ${path} with ${problem}`, policy.overrideHint);
  if (!followsBackingChain || links.backingFile === null) return;
  const backing = await backingPathOf(path, links.backingFile);
  await checkPathAllowed(backing, policy);
  if (!links.isBackingRaw) await checkQcow2References(backing, policy, true, depth + 1);
}

/** `path` and the backing files that the headers name, as far as they can be checked. */
export async function readBackingChain(path: string, depth = 0): Promise<readonly string[]> {
  const links = readQcow2Links(await readFileHead(path));
  if (!links?.backingFile || depth > BACKING_CHAIN_LENGTH_MAX) return [path];
  const backing = await backingPathOf(path, links.backingFile);
  return [path, ...(links.isBackingRaw ? [backing] : await readBackingChain(backing, depth + 1))];
}

async function backingPathOf(image: string, backingFile: string): Promise<string> {
  const path = backingFile.startsWith('/') ? backingFile : `${dirname(image)}/${backingFile}`;
  return path.split('/').includes('..') ? resolveLinks(path) : path;
}

/** Runs checks, and turns a file that cannot be read into a refusal. */
export async function refuseOnUnreadableFile(
  vm: string,
  checks: () => Promise<void>,
): Promise<void> {
  try {
    await checks();
  } catch (cause) {
    if (cause instanceof DwcpError) throw cause;
    const what = `cannot check the files of "${vm}": ${(cause as Error).message}`;
    throw new DwcpError('ERR_DWCP_STORAGE', what, { cause });
  }
}

/** Asks only about the directory that `path` is in if it can, because another one may hang. */
async function staysInside(
  path: string,
  target: string,
  directories: readonly string[],
): Promise<boolean> {
  if (isInsideDirectories(target, directories)) return true;
  const own = directories.filter((directory) => isInsideDirectories(path, [directory]));
  for (const directory of new Set([...own, ...directories]))
    if (isInsideDirectories(target, [await resolveLinks(directory)])) return true;
  return false;
}

/** Follows all links. The end of the path need not exist yet, but a dangling link throws. */
async function resolveLinks(path: string): Promise<string> {
  const exists = (await storage.lstatIfPresent(path)) !== null;
  return exists
    ? await storage.realpath(path)
    : join(await resolveLinks(dirname(path)), basename(path));
}

/** Empty for a disk that a migration has yet to create. */
export async function readFileHead(path: string): Promise<Uint8Array> {
  const stats = await storage.statIfPresent(path);
  if (!stats?.isFile() && !stats?.isBlockDevice()) return new Uint8Array();
  return storage.readHead(path, QCOW2_HEADER_READ_BYTES);
}
