/**
 * Before a domain starts away from its home, the files that it only reads are compared with those
 * there. A file of the same name, such as a newer base image, may have other content.
 */

import type { DomainSpec } from '../../ports/domains.ts';
import type { FileFingerprint } from '../../ports/file-content.ts';
import type { DomainFile, FileContents } from '../../ports/volumes.ts';
import { isPackaged } from '../../protocols/libvirt/files.ts';
import { wrongVolumeError } from '../../protocols/vms/boot-volumes.ts';
import { isDeclaredShared } from '../../protocols/volumes/declared.ts';
import { type Completion, DwcpError, type Outcome } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { call, type Steps, tryCall } from '../../util/steps.ts';
import { domainContentsOf } from '../definitions/domain-contents.ts';

export interface StartAwayFromHome {
  readonly vm: string;
  readonly spec: DomainSpec;
  readonly host: string;
  readonly home: string;
  /** The files of the VM's last run, which are compared with the log instead. */
  readonly loggedFiles: readonly string[];
  /** Completes with whether the home's file differs. Null if the home cannot be asked. */
  readonly askHome:
    | ((file: string, content: FileFingerprint, done: Completion<boolean>) => void)
    | null;
}

interface ReadFile {
  readonly file: string;
  /** The disk that the VM writes to above this backing file. */
  readonly top?: string;
}

/**
 * A home that does not answer prevents a start only for a local backing file, because the wrong one
 * corrupts the disk.
 */
export function* refuseDifferentReadFiles(
  contents: FileContents,
  start: StartAwayFromHome,
): Steps<void> {
  const { vm, spec, host, home, loggedFiles } = start;
  let { askHome } = start;
  for (const { file, top } of yield* readFilesOf(contents, spec)) {
    if (loggedFiles.includes(file)) continue;
    // The log may spell the backing files of a disk otherwise than its header does.
    const needsAnswer =
      top !== undefined && !loggedFiles.includes(top) && !isDeclaredShared(file, spec.sharedDisks);
    if (askHome === null) {
      if (needsAnswer) throw uncheckedBackingFileError(start, file, top);
      continue;
    }
    const content = yield* call<FileFingerprint | null>((done) => contents.fingerprint(file, done));
    // A hook may yet activate it, and otherwise libvirt names it.
    if (content === null) continue;
    const ask = askHome;
    const differs: Outcome<boolean> = yield* tryCall<boolean>((done) => ask(file, content, done));
    // A failover must not wait for a hung host once for each file.
    if (!differs.ok) askHome = null;
    if (!differs.ok && needsAnswer) throw uncheckedBackingFileError(start, file, top);
    if (!differs.ok || !differs.value) continue;
    const role = top === undefined ? `which "${vm}" reads` : `a backing file of ${top}`;
    const what = `${file}, ${role}, has other content on ${host} than on ${home}`;
    throw wrongVolumeError({ vm, kind: 'libvirt', host }, what);
  }
}

export function* backingFilesOf(
  contents: FileContents | undefined,
  { file, format }: Pick<DomainFile, 'file' | 'format'>,
): Steps<readonly string[] | null> {
  if (contents === undefined || format === 'raw') return [];
  return yield* call<readonly string[] | null>((done) => contents.backingFilesOf(file, done));
}

function* readFilesOf(contents: FileContents, spec: DomainSpec): Steps<readonly ReadFile[]> {
  const files: ReadFile[] = [];
  for (const { file, role, format } of domainContentsOf(spec)?.inventory ?? []) {
    if (!file.startsWith('/') || isPackaged(file)) continue;
    // QEMU refuses an image that it cannot read either.
    const chain = (yield* backingFilesOf(contents, { file, format })) ?? [];
    files.push(...chain.map((each) => ({ file: each, ...(role === 'disk' && { top: file }) })));
    // Another host may be writing to a shared medium.
    const isLocal = !isDeclaredShared(file, spec.sharedDisks);
    const isRead = role === 'medium' || role === 'boot' || role === 'backing';
    if (isRead && isLocal && !files.some((each) => each.file === file)) files.push({ file });
  }
  return files;
}

function uncheckedBackingFileError(
  { vm, host, home }: StartAwayFromHome,
  file: string,
  top: string,
): DwcpError {
  const what = `${file}, a backing file of ${top}, may have other content on ${host} than on ${home}: "${vm}" has not run with it since its adoption, and only ${home} can tell`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `Start the VM on ${home}, or while ${home} answers. If you know that the files are equal, define the domain on ${host}, and run there: ${shell`dwcp vm adopt --libvirt ${vm} --disks-are-current`}`,
  });
}
