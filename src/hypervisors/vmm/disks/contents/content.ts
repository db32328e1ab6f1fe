/**
 * Tells whether two hosts have files of equal content, reading as little as possible. A file is
 * sampled and hashed at most once while it stays unchanged, and never on the event loop.
 */

import { constants } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import type { FileFingerprint } from '../../../../ports/file-content.ts';
import { fingerprintOfImage, imageStatusOf } from '../../../storage/image-files.ts';
import { type FileStatus, nullUnlessHung, storage, withFile } from '../../../storage/storage.ts';
import { hashFile } from './hash-file.ts';

/** `unproven`: the samples are equal, and nothing more is known. `unread`: hashing goes on. */
export type ContentComparison = 'equal' | 'different' | 'missing' | 'unproven' | 'unread';

/** Smaller files are always hashed, which takes a fraction of a second. */
const SMALL_FILE_BYTES_MAX = 256 * 2 ** 20;
/** File times are coarse, so a younger file could change again without getting a new time. */
const CACHEABLE_FILE_AGE_MIN_MS = 1_000;
/**
 * Nothing shows that a device has changed, so its hash is kept only for a prompt retry, and only if
 * it took so long that somebody may have given up waiting.
 */
const DEVICE_HASH_CACHE_POLICY = { slowMs: 10_000, keptMs: 600_000 };
const CACHE_ENTRIES_MAX = 256;

const digestsByFileVersion = new Map<
  string,
  { readonly digest: Promise<string>; untilMs: number }
>();
/** The samples of files, by version. */
const samplesByFileVersion = new Map<string, string>();

/** Null if the file cannot be read. A large file is hashed unless it `isShared`, or until `untilMs`. */
export async function readFileFingerprint(
  file: string,
  isShared: boolean,
  untilMs?: number,
): Promise<FileFingerprint | null> {
  const found = await inspectFile(file);
  if (found === null) return null;
  const { samples, stamp, isSmall } = found;
  if (isShared && !isSmall) return { samples, stamp, digest: null };
  const digestPromise = digestOf(file, found);
  return {
    samples,
    stamp,
    digest: await (untilMs === undefined
      ? digestPromise
      : hashBeforeDeadline(untilMs, digestPromise)),
  };
}

/** Compares this host's `file` with another host's. Waits for its hash until `untilMs`. */
export async function compareContent(
  file: string,
  sourceFingerprint: FileFingerprint,
  untilMs: number,
): Promise<ContentComparison> {
  const found = await inspectFile(file);
  if (found === null) return 'missing';
  if (found.samples !== sourceFingerprint.samples) return 'different';
  if (found.stamp !== null && found.stamp === sourceFingerprint.stamp) return 'equal';
  if (sourceFingerprint.digest === null)
    return haveSameSizeAndTimes(found, sourceFingerprint) ? 'equal' : 'unproven';
  const digest = await hashBeforeDeadline(untilMs, digestOf(file, found));
  if (digest === null) return 'unread';
  return digest === sourceFingerprint.digest ? 'equal' : 'different';
}

/** Some network file systems, such as SMB with `noserverino`, number their inodes on each host. */
function haveSameSizeAndTimes(
  { stamp: ownStamp }: InspectedFile,
  { stamp: sourceStamp }: FileFingerprint,
): boolean {
  const sizeAndTimes = (stamp: string): string => stamp.slice(stamp.indexOf(' '));
  return (
    ownStamp !== null &&
    sourceStamp !== null &&
    sizeAndTimes(ownStamp) === sizeAndTimes(sourceStamp)
  );
}

function hashBeforeDeadline(
  untilMs: number,
  digestPromise: Promise<string>,
): Promise<string | null> {
  const timerAbort = new AbortController();
  const deadlineTimer = delay(Math.max(0, untilMs - performance.now()), null, {
    signal: timerAbort.signal,
  });
  return Promise.race([digestPromise, deadlineTimer]).finally(() => timerAbort.abort());
}

interface InspectedFile extends Omit<FileFingerprint, 'digest'> {
  /** Changes whenever the content may have. */
  readonly version: string;
  readonly isSmall: boolean;
  readonly isCacheable: boolean;
}

async function inspectFile(file: string): Promise<InspectedFile | null> {
  const found = await freshStatsOf(file);
  if (found === null) return null;
  const { dev, rdev, ino, size, mtimeNs, ctimeNs, ctimeMs } = found;
  // No program can set a file's change time, so a copy never has the same stamp.
  const stamp = `${ino} ${size} ${mtimeNs} ${ctimeNs}`;
  const version = `${dev} ${stamp}`;
  const isCacheable = Math.abs(Date.now() - ctimeMs) > CACHEABLE_FILE_AGE_MIN_MS;
  const samples = samplesByFileVersion.get(version) ?? (await fingerprintOfImage(file));
  if (samples === null) return null;
  if (found.isBlockDevice())
    return {
      samples,
      stamp: null,
      version: `${rdev} ${samples}`,
      isSmall: false,
      isCacheable: true,
    };
  if (samplesByFileVersion.size >= CACHE_ENTRIES_MAX) samplesByFileVersion.clear();
  if (isCacheable) samplesByFileVersion.set(version, samples);
  return { samples, stamp, version, isSmall: size <= SMALL_FILE_BYTES_MAX, isCacheable };
}

/** Opens the file, because only that makes NFS ask its server. */
async function freshStatsOf(file: string): Promise<FileStatus | null> {
  if ((await imageStatusOf(file)) === null) return null;
  return withFile(file, constants.O_RDONLY, storage.fstat).catch(nullUnlessHung);
}

function digestOf(file: string, { version, stamp, isCacheable }: InspectedFile): Promise<string> {
  if (!isCacheable) return hashFile(file);
  const cachedDigest = digestsByFileVersion.get(version);
  const isValid = cachedDigest !== undefined && performance.now() < cachedDigest.untilMs;
  const entry = isValid
    ? cachedDigest
    : { digest: hashFile(file), untilMs: Number.POSITIVE_INFINITY };
  // The map keeps the order of insertion, so its first key was used least recently.
  digestsByFileVersion.delete(version);
  digestsByFileVersion.set(version, entry);
  if (digestsByFileVersion.size > CACHE_ENTRIES_MAX)
    digestsByFileVersion.delete(digestsByFileVersion.keys().next().value as string);
  if (isValid) return entry.digest;
  const startMs = performance.now();
  entry.digest.then(
    () => {
      const nowMs = performance.now();
      if (stamp === null)
        entry.untilMs =
          nowMs - startMs > DEVICE_HASH_CACHE_POLICY.slowMs
            ? nowMs + DEVICE_HASH_CACHE_POLICY.keptMs
            : 0;
    },
    () => digestsByFileVersion.delete(version),
  );
  return entry.digest;
}
