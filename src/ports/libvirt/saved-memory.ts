/**
 * The memory of domains that were parked when their host shut down. It is kept in the data
 * directory, and libvirt knows nothing of it, so only dwcp can restore it.
 */
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { VmRun } from '../hypervisor/guest.ts';
import type { DomainId, ProcessId } from './daemon.ts';

export interface SavedMemory extends DomainId, VmRun {
  /** `restoring`: libvirt may have been given the file, which is never used twice. */
  readonly stage: 'saving' | 'saved' | 'restoring';
  readonly wasRunning: boolean;
  /** Of the persistent definition, which changes with an edit or a snapshot of the disks. */
  readonly definitionChecksum: number;
  /** `lastWriteMs` of its files after the save. Absent if their storage did not answer. */
  readonly lastWriteMs?: number | undefined;
}

export interface SavedMemories {
  /** Leaves out those that this agent is saving. */
  list(): readonly SavedMemory[];
  get(name: string): SavedMemory | null;
  pathOf(domain: DomainId): string;
  /** Durable. Throws when the disk is full. */
  write(record: SavedMemory): void;
  /** Takes effect at once. The files are deleted soon after, or by the next agent. */
  discard(name: string): void;
}

export interface MemoryFiles {
  /**
   * For a frozen QEMU. From now on it is killed if this agent ends or hangs, and its swtpm writes
   * only to a copy of its state.
   */
  openWriter(domain: DomainId, qemu: ProcessId, done: Completion<MemoryWriter>): void;
  /** When any of these was last written, by its storage's clock. Only regular files tell that. */
  lastWriteMs(paths: readonly string[], done: Completion<number>): void;
  remove(path: string, done: Completion<void>): void;
}

export interface MemoryWriter {
  /** Why the file cannot be completed, or null. */
  readonly error: DwcpError | null;
  /**
   * Begins a file that libvirt can restore, and completes with the URI to which the thawed QEMU must
   * migrate. Writing there may block but never fails, because QEMU would then take its images back.
   */
  connect(path: string, xml: SavedXml, done: Completion<string>): void;
  /** Call it once QEMU has exited. After a success, all that QEMU has sent is durable. */
  close(done: Completion<void>): void;
}

export interface SavedXml {
  readonly migratable: string;
  /** Has the processor that the guest really has, where the other may only say `host-model`. */
  readonly live: string;
}
