/**
 * Deduplicates memory against disks that are not migrated and that the destination can read too. A
 * memory page whose content is also in such a file is sent as its hash. The files are read as plain
 * bytes, which works for qcow2 too because it keeps guest blocks aligned.
 */
import { randomBytes } from 'node:crypto';
import { closeSync, constants, openSync } from 'node:fs';
import { z } from 'zod';
import {
  DISK_SECRET_BYTES,
  type DiskContents,
  DiskImage,
  indexDisk,
  inspectFile,
} from '../../native.ts';
import type { IncomingOptions, OutgoingOptions } from '../../ports/hypervisor.ts';
import { asDefinition } from '../vmm/definition.ts';
import { readDiskTerms, secretSchema } from '../vmm/disk-terms.ts';
import { PAGE_BYTES } from '../vmm/memory.ts';

const FILES_MAX = 16;
/** Only the first 64 GiB of a disk file are searched for blocks that equal memory pages. */
const PAGES_MAX = 2 ** 24;
const SCAN_PAGES = 4096;
/**
 * The time allowed for hashing the disks' contents, per GiB of the VM's RAM. Hashing delays the
 * first pre-copy round, so it gets only half the time that sending a GiB takes at 1 Gbit/s.
 */
const INDEX_MS_PER_GIB = 4_000;

const secretsSchema = z.record(z.string(), secretSchema);

/** The non-migrated disks that one side of a migration has open for deduplication. */
export class KeptDisks {
  /**
   * The key for each file's block hashes, in hex. The destination sends these keys to the source;
   * on the source this is empty.
   */
  readonly secrets: Record<string, string> = {};
  readonly #open: { readonly image: DiskImage; readonly contents: DiskContents }[] = [];

  /**
   * At the destination, opens the disk files that both hosts can read, to look up the memory pages
   * that arrive as hashes. The destination QEMU's drives must already have been checked against the
   * source's.
   */
  static offer({ description, link }: IncomingOptions): KeptDisks {
    const kept = new KeptDisks();
    for (const file of keptFiles(description)) {
      const image = openPlain(file)?.image;
      if (image === undefined) continue;
      const secret = randomBytes(DISK_SECRET_BYTES);
      const contents = image.contents(secret);
      kept.secrets[file] = secret.toString('hex');
      kept.#open.push({ image, contents });
      link.shareDisk?.(contents);
    }
    return kept;
  }

  /**
   * At the source, indexes the contents of the disk files that both hosts can read, so that a
   * memory page equal to a disk block can be sent as a hash. An unreadable file is skipped.
   */
  static async index(options: OutgoingOptions, memoryBytes: number): Promise<KeptDisks> {
    const { link, endpoint } = options;
    const kept = new KeptDisks();
    const secrets = secretsSchema.safeParse(endpoint['keptDisks']).data ?? {};
    const untilMs = performance.now() + INDEX_MS_PER_GIB * Math.max(1, memoryBytes / 2 ** 30);
    for (const file of link.codecPolicy().kind === 'raw' ? [] : keptFiles(options)) {
      const secret = secrets[file];
      const plain = secret === undefined ? null : openPlain(file);
      if (secret === undefined || plain === null) continue;
      const contents = indexDisk(Buffer.from(secret, 'hex'), plain.pageCount);
      kept.#open.push({ image: plain.image, contents });
      await fill(contents, plain, untilMs).catch(() => {});
      link.shareDisk?.(contents);
    }
    return kept;
  }

  /**
   * Closes the disk files, so that memory pages are no longer matched against their blocks.
   * Idempotent.
   */
  close(): void {
    for (const { image, contents } of this.#open.splice(0)) {
      contents.close();
      image.close({ flushes: false }).catch(() => {});
    }
  }
}

/**
 * The files of the drives that the migration does not copy. Empty unless the migration may send
 * memory pages as references to equal blocks of those files.
 */
function keptFiles({
  launch = {},
  disks = [],
}: Pick<OutgoingOptions, 'launch' | 'disks'>): readonly string[] {
  if (launch['namesByKeptDisks'] !== true) return [];
  const { copied } = readDiskTerms({ launch, disks });
  const media = asDefinition(launch['vm'])?.drives.flatMap(({ medium }) => medium ?? []) ?? [];
  const files = media
    .filter(({ nodeName }) => !copied.some((disk) => disk.nodeName === nodeName))
    .flatMap(({ file, backingFiles }) => [...backingFiles, file]);
  return [...new Set(files)].filter((file) => file.startsWith('/')).slice(0, FILES_MAX);
}

interface PlainFile {
  readonly image: DiskImage;
  readonly pageCount: number;
}

/**
 * Opens a disk file as plain bytes, or returns null. O_DIRECT keeps blocks of a shared volume out
 * of this host's page cache, from which QEMU could later read stale data.
 */
function openPlain(file: string): PlainFile | null {
  try {
    const fd = openSync(file, constants.O_RDONLY | constants.O_DIRECT | constants.O_NONBLOCK);
    try {
      const pageCount = Math.min(PAGES_MAX, Math.floor(inspectFile(fd).sizeBytes / PAGE_BYTES));
      // Pass no digest key. These digests only suggest which disk block may equal a memory page, so
      // they need not be secure.
      return pageCount > 0
        ? { image: new DiskImage(pageCount * PAGE_BYTES, null, fd), pageCount }
        : null;
    } finally {
      closeSync(fd);
    }
  } catch {
    return null;
  }
}

async function fill(
  contents: DiskContents,
  { image, pageCount }: PlainFile,
  untilMs: number,
): Promise<void> {
  for (let first = 0; first < pageCount && performance.now() < untilMs; first += SCAN_PAGES) {
    const count = Math.min(SCAN_PAGES, pageCount - first);
    await image.scan(first, count);
    contents.note(first, image.digests(first, count));
  }
  image.forgetDigests();
}
