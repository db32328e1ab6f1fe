/** Finds a running QEMU by an argument on its command line, and reads what `/proc` shows of it. */

import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { nullOnError } from '../../util/errors.ts';
import { readOrNull } from '../storage/failed-reads.ts';

/** A process's command-line arguments; empty if the process is gone. */
export function commandLine(pid: number): readonly string[] {
  return readTextIfPresent(`/proc/${pid}/cmdline`).split('\0').slice(0, -1);
}

/**
 * The directory against which a process resolved relative paths. A daemonized QEMU has left that
 * directory, so `PWD` from its environment is used.
 */
export function workingDirectoryOf(pid: number): string {
  const workingDirectory = linkTargetOf(`/proc/${pid}/cwd`);
  if (!commandLine(pid).some((arg) => /^--?daemonize$/.test(arg))) return workingDirectory;
  return (
    /(?:^|\0)PWD=([^\0]+)/.exec(readTextIfPresent(`/proc/${pid}/environ`))?.[1] ?? workingDirectory
  );
}

/** The processes that have exactly this argument on their command line. */
export function pidsWithArgument(arg: string): readonly number[] {
  return allPids().filter((pid) =>
    readTextIfPresent(`/proc/${pid}/cmdline`).split('\0').includes(arg),
  );
}

/**
 * Whether a Unix socket accepts connections. This reads `/proc/net/unix`, because the socket's file
 * appears before the socket listens.
 */
export function isListening(path: string): boolean {
  return listeningSockets().some(({ name }) => name === path);
}

/** The `/proc` paths of a process's open files. Null if it is gone, or not ours to inspect. */
export function openFdPathsOf(pid: number): readonly string[] | null {
  const directory = `/proc/${pid}/fd`;
  return readOrNull(() => readdirSync(directory))?.map((fd) => `${directory}/${fd}`) ?? null;
}

/** Empty if the process is gone. */
export function threadIdsOf(pid: number): readonly number[] {
  return nullOnError(() => readdirSync(`/proc/${pid}/task`))?.map(Number) ?? [];
}

/** The link targets of a process's descriptors. Empty when the process is gone. */
export function descriptorLinks(pid: number): readonly string[] {
  return (openFdPathsOf(pid) ?? []).map(linkTargetOf);
}

/** The names of the files and devices that a process has open. It touches none of them. */
export function openFileNamesOf(pid: number): readonly string[] {
  return descriptorLinks(pid).filter((link) => /^\/(?!proc\/|sys\/)/.test(link));
}

export interface FileLock {
  readonly file: string;
  readonly firstByte: number;
  readonly lastByte: number;
}

/** The byte ranges that a process has locked. It touches none of the files. */
export function fileLocksOf(pid: number): readonly FileLock[] {
  return readdirSync(`/proc/${pid}/fdinfo`).flatMap((fd) => {
    const info = readTextIfPresent(`/proc/${pid}/fdinfo/${fd}`);
    return [...info.matchAll(/^lock:.* (\d+) (\d+|EOF)$/gm)].map(([, first, last]) => ({
      file: linkTargetOf(`/proc/${pid}/fd/${fd}`),
      firstByte: Number(first),
      lastByte: last === 'EOF' ? Infinity : Number(last),
    }));
  });
}

export interface ListeningSocket {
  readonly name: string;
  /** The socket's link target in `/proc/PID/fd`. */
  readonly link: string;
}

/** In `/proc/net/unix` the flag 00010000 marks a listening socket. */
export function listeningSockets(): readonly ListeningSocket[] {
  const read = (): string[] => readFileSync('/proc/net/unix', 'utf8').split('\n');
  // Read twice, because the kernel may skip a line if another socket closes during a read.
  return [...new Set([...read(), ...read()])].flatMap((line) => {
    const [, , , flags, , , inode, ...name] = line.trim().split(/\s+/);
    return flags === '00010000' ? [{ name: name.join(' '), link: `socket:[${inode}]` }] : [];
  });
}

export function allPids(): readonly number[] {
  return readdirSync('/proc').map(Number).filter(Number.isInteger);
}

/** Reads a text file. Returns an empty string if it cannot be read. */
export function readTextOrEmpty(path: string): string {
  return nullOnError(() => readFileSync(path, 'utf8')) ?? '';
}

/** Like {@link readTextOrEmpty}, for a caller that takes an empty string to mean that nothing is there. */
export function readTextIfPresent(path: string): string {
  return readOrNull(() => readFileSync(path, 'utf8')) ?? '';
}

/** Empty if `path` is no link, such as a descriptor that was closed meanwhile. */
export function linkTargetOf(path: string): string {
  return readOrNull(() => readlinkSync(path)) ?? '';
}
