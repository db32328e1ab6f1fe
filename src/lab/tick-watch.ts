/**
 * Watches a guest that prints a counter on its serial port during a migration. Read one after the
 * other, the source's and the destination's serial files must have no count missing, repeated or
 * truncated. The longest gap between lines is the downtime.
 */
import { closeSync, type FSWatcher, openSync, readdirSync, readSync, watch } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { DwcpError } from '../util/errors.ts';

export interface TickReport {
  /** The last value of the counter that the guest prints on its serial port. */
  readonly operations: number;
  /**
   * The longest time between two counter values printed by the guest since the last {@link
   * TickWatch.reset}. It includes the guest's normal interval between them.
   */
  readonly longestGapMs: number;
  /**
   * The guest's printed counter never skipped or repeated a value, and the guest reported no memory
   * corruption.
   */
  readonly invariantHeld: boolean;
}

const TICK_LINE = /^tick ([0-9a-f]{8})(?: \d+)?$/;
const FILE_SEARCH_INTERVAL_MS = 10;
const GUEST_READY_TIMEOUT_MS = 120_000;
const READ_BUFFER_BYTES = 64 * 1024;
/** Enough bytes to hold a kernel panic. */
const SERIAL_TAIL_BYTES = 3000;
const LINE_BYTES_MAX = 4096;

export class TickWatch {
  readonly #listSerialFiles: () => readonly string[];
  readonly #fileSearchTimer: NodeJS.Timeout;
  readonly #readers = new Map<string, SerialReader>();
  #partialLine = '';
  #lastOutput = '';
  #lastTickCount: number | null = null;
  #lastTickAtMs = 0;
  #longestGapMs = 0;
  #firstOutputError: string | null = null;

  /** `dataDirs` are the agents' data directories, in the order in which the VM runs on them. `files` lists the serial files, if they are elsewhere. */
  constructor(
    dataDirs: readonly string[],
    files = (): readonly string[] => dataDirs.flatMap(serialFiles),
  ) {
    this.#listSerialFiles = files;
    this.#fileSearchTimer = setInterval(() => this.#openNewSerialFiles(), FILE_SEARCH_INTERVAL_MS);
  }

  /** Resolves when the guest has booted and printed its first count. */
  async ready(): Promise<void> {
    const deadlineMs = performance.now() + GUEST_READY_TIMEOUT_MS;
    while (this.#lastTickCount === null) {
      if (performance.now() > deadlineMs) {
        throw new DwcpError(
          'ERR_DWCP_GUEST_FAILED',
          'the guest did not boot: its counter never appeared on the serial port',
          {
            hint: `Try --accel tcg, or run "dwcp doctor". The last serial output was: ${this.#lastOutput}`,
          },
        );
      }
      this.#openNewSerialFiles();
      await delay(FILE_SEARCH_INTERVAL_MS);
    }
  }

  /** Ends the search for further serial files. Those already found report their own changes. */
  stopFileSearch(): void {
    clearInterval(this.#fileSearchTimer);
  }

  reset(): void {
    this.#readSerialFiles();
    this.#longestGapMs = 0;
  }

  report(): TickReport {
    this.#readSerialFiles();
    return {
      operations: this.#lastTickCount ?? 0,
      longestGapMs: this.#longestGapMs,
      invariantHeld: this.#firstOutputError === null,
    };
  }

  /** The first error seen in the guest's output, such as a skipped counter value, or null. */
  get fault(): string | null {
    return this.#firstOutputError;
  }

  close(): void {
    this.stopFileSearch();
    for (const reader of this.#readers.values()) reader.close();
  }

  /** Called for each line of the guest's serial output that is not a counter value. */
  protected onOtherLine(_line: string): void {}

  #openNewSerialFiles(): void {
    for (const path of this.#listSerialFiles()) {
      if (this.#readers.has(path)) continue;
      try {
        this.#readers.set(path, new SerialReader(path, () => this.#readSerialFiles()));
      } catch (error) {
        // A destination QEMU's directory may be removed between listing and opening it.
        if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
      }
    }
    this.#readSerialFiles();
  }

  /**
   * Reads the files in the order in which the VM ran on their hosts, because the source's output
   * ends before the destination's begins.
   */
  #readSerialFiles(): void {
    for (const reader of this.#readers.values()) reader.read((text) => this.#read(text));
  }

  #read(text: string): void {
    const atMs = performance.now();
    this.#lastOutput = (this.#lastOutput + text).slice(-SERIAL_TAIL_BYTES);
    const lines = (this.#partialLine + text).split('\n');
    this.#partialLine = (lines.pop() ?? '').slice(-LINE_BYTES_MAX);
    for (const line of lines) this.#onSerialLine(line.replace('\r', ''), atMs);
  }

  #onSerialLine(line: string, atMs: number): void {
    const digits = TICK_LINE.exec(line)?.[1];
    if (digits === undefined) {
      // Lines before the guest's first counter value are boot messages, so "tick" in one of them
      // does not indicate a truncated counter line.
      const isErrorLine =
        line.startsWith('BAD') || (line.includes('tick') && this.#lastTickCount !== null);
      if (isErrorLine) this.#firstOutputError ??= `the guest said "${line}"`;
      this.onOtherLine(line);
      return;
    }
    const count = Number.parseInt(digits, 16);
    if (this.#lastTickCount !== null) {
      if (count !== this.#lastTickCount + 1)
        this.#firstOutputError ??= `after ${this.#lastTickCount} came ${count}`;
      this.#longestGapMs = Math.max(this.#longestGapMs, atMs - this.#lastTickAtMs);
    }
    this.#lastTickCount = count;
    this.#lastTickAtMs = atMs;
  }
}

/** Keeps the file open, so that the output stays readable after the VM's directory is removed. */
class SerialReader {
  readonly #fd: number;
  readonly #watcher: FSWatcher;
  readonly #readBuffer = Buffer.alloc(READ_BUFFER_BYTES);

  constructor(path: string, onWritten: () => void) {
    this.#fd = openSync(path, 'r');
    this.#watcher = watch(`/proc/self/fd/${this.#fd}`, onWritten);
  }

  read(onText: (text: string) => void): void {
    for (;;) {
      const bytesRead = readSync(this.#fd, this.#readBuffer, 0, READ_BUFFER_BYTES, null);
      if (bytesRead > 0) onText(this.#readBuffer.toString('latin1', 0, bytesRead));
      if (bytesRead < READ_BUFFER_BYTES) return;
    }
  }

  close(): void {
    this.#watcher.close();
    closeSync(this.#fd);
  }
}

function serialFiles(dataDir: string): readonly string[] {
  const directory = join(dataDir, 'qemu-guests');
  try {
    return readdirSync(directory).flatMap((guest) => {
      const hasSerialFile = readdirSync(join(directory, guest)).includes('serial');
      return hasSerialFile ? [join(directory, guest, 'serial')] : [];
    });
  } catch {
    return []; // No VM has run on this host yet, or its directory was just removed.
  }
}
