/** A small process that maps RAM files as QEMU does, and reads, writes and punches pages on request. */
import { type ChildProcessByStdio, spawn } from 'node:child_process';
import { basename } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';
import type { TestContext } from 'node:test';
import { createRamFile } from '../../../src/hypervisors/qemu/direct/huge-pages.ts';
import type { RamFile } from '../../../src/hypervisors/vmm/direct/ram-files.ts';
import { sharedFiles } from '../../../src/hypervisors/vmm/memory.ts';

/**
 * Page numbers run on across all files. `remove` and `drop` are the two calls that QEMU's balloon
 * makes.
 */
const PROGRAM = `
import mmap, os, sys
count, pages, flags = map(int, sys.argv[1:])
rams = []
for index in range(count):
    file = 3 + index if flags < 0 else os.memfd_create("ram", flags)
    os.ftruncate(file, pages * 4096)
    rams.append(mmap.mmap(file, 0))
print(flush=True)
for line in sys.stdin:
    verb, first, length = line.split()
    ram, at, size = rams[int(first) // pages], int(first) % pages * 4096, int(length) * 4096
    if verb == "write": ram[at:at + size] = os.urandom(size)
    if verb == "read": ram[at:at + size]
    if verb == "remove": ram.madvise(mmap.MADV_REMOVE, at, size)
    if verb == "drop": ram.madvise(mmap.MADV_DONTNEED, at, size)
    print(flush=True)
`;
/** The flags of `memfd_create`. With -1 the files are inherited. */
const FLAGS = { small: 0, pool: 4, transparent: -1 } as const;
export type PageKind = keyof typeof FLAGS;

export interface RamHolder {
  readonly pid: number;
  readonly files: readonly RamFile[];
  /** The pages must lie in one file. */
  do(verb: 'write' | 'read' | 'remove' | 'drop', firstPage: number, count: number): Promise<void>;
}

export async function startRamHolder(
  t: TestContext,
  fileCount: number,
  pagesPerFile: number,
  kind: PageKind = 'small',
): Promise<RamHolder> {
  const sizes = [fileCount, pagesPerFile, FLAGS[kind]].map(String);
  const inherited = Array.from({ length: kind === 'transparent' ? fileCount : 0 }, () =>
    createRamFile({ sizeBytes: pagesPerFile * 4096, hugePageBytes: 0 }),
  );
  const child = spawn('python3', ['-c', PROGRAM, ...sizes], {
    stdio: ['pipe', 'pipe', 'inherit', ...inherited.map(({ fd }) => fd)],
  }) as ChildProcessByStdio<Writable, Readable, null>;
  for (const region of inherited) region.close();
  t.after(() => child.kill('SIGKILL'));
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const answered = async (): Promise<void> => {
    if ((await lines.next()).done) throw new Error('the process with the RAM has died');
  };
  await answered();
  const pid = child.pid ?? 0;
  const files = sharedFiles(pid)
    .map((file) => ({ ...file, id: basename(file.path) }))
    .sort((one, other) => Number(one.id) - Number(other.id));
  return {
    pid,
    files,
    do: (verb, firstPage, count) => {
      child.stdin.write(`${verb} ${firstPage} ${count}\n`);
      return answered();
    },
  };
}
