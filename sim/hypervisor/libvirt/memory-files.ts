/** The files into which parked domains are saved. They outlive agents and power cuts. */
import type { MemoryFiles, MemoryWriter } from '../../../src/ports/libvirt/saved-memory.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import type { GuestProcess } from '../guest-process.ts';
import type { HostGuests } from '../host-guests.ts';
import type { SimQemu } from '../qemu/qemu.ts';

export interface MemoryImage {
  readonly xml: string;
  /** It has ended, and still has its memory. */
  readonly source: SimQemu;
  readonly isPausedByOperator: boolean;
}

const writerByProcess = new WeakMap<GuestProcess, MemoryWriter>();
const sourceByRestored = new WeakMap<GuestProcess, GuestProcess>();

/** Whether the process is killed as soon as its agent ends. */
export function isBeingSaved(process: GuestProcess): boolean {
  return writerByProcess.has(process);
}

export function hasFilledDisk(process: GuestProcess): boolean {
  return Boolean(writerByProcess.get(process)?.error);
}

export function savedProcessOf(restored: GuestProcess): GuestProcess | undefined {
  return sourceByRestored.get(restored);
}

export class SimMemoryFiles {
  readonly imageByPath: Map<string, MemoryImage> = new Map();
  readonly #guests: HostGuests;

  constructor(guests: HostGuests) {
    this.#guests = guests;
    guests.host.whenCrashed(() => {
      for (const process of guests.liveProcesses.filter(isBeingSaved)) process.kill();
    });
  }

  port(qemuOf: (pid: number) => SimQemu): MemoryFiles {
    const guests = this.#guests;
    return {
      openWriter: (_domain, { pid }, done) =>
        guests.answer(done, () => succeeded(new SimWriter(guests, qemuOf(pid), this.imageByPath))),
      // As for block devices, so that only the log can tell.
      lastWriteMs: (_paths, done) => guests.answer(done, () => succeeded(0)),
      remove: (path, done) =>
        guests.answer(done, () => succeeded(void this.imageByPath.delete(path))),
    };
  }

  /** Gives a new QEMU the image's memory, and leaves it paused. */
  load({ source, isPausedByOperator }: MemoryImage, qemu: SimQemu): void {
    for (let page = 0; page < source.memory.pageCount; page += 1)
      qemu.memory.writePage(page, source.memory.page(page));
    sourceByRestored.set(qemu, source);
    this.#guests.world.log.vm(qemu.vm).isPausedByOperator = isPausedByOperator;
    qemu.enter('paused');
  }
}

class SimWriter implements MemoryWriter {
  error: DwcpError | null = null;
  readonly #guests: HostGuests;
  readonly #qemu: SimQemu;
  readonly #imageByPath: Map<string, MemoryImage>;
  #store: () => void = () => {};

  constructor(guests: HostGuests, qemu: SimQemu, imageByPath: Map<string, MemoryImage>) {
    this.#guests = guests;
    this.#qemu = qemu;
    this.#imageByPath = imageByPath;
    writerByProcess.set(qemu, this);
  }

  connect(path: string, { live: xml }: { live: string }, done: Completion<string>): void {
    const [guests, source] = [this.#guests, this.#qemu];
    const { isPausedByOperator } = guests.world.log.vm(source.vm);
    this.#store = () => void this.#imageByPath.set(path, { xml, source, isPausedByOperator });
    // QEMU itself keeps the reading end open.
    source.sockets.listen(path, 'guest', (end) => {
      if (guests.host.world.buggify('the disk fills while a parked VM is saved'))
        this.error = new DwcpError('ERR_DWCP_STORAGE', 'no space left on device');
      else end.subscribe(() => void end.read(end.unreadBytes));
    });
    guests.answer(done, () => succeeded(`unix:${path}`));
  }

  close(done: Completion<void>): void {
    this.#guests.answer(done, () => {
      if (this.error !== null) return failed(this.error);
      if (this.#qemu.sending?.status === 'completed') this.#store();
      return succeeded(undefined);
    });
  }
}
