/** Follows a log file that virtlogd may rotate. */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';

export class LogReader {
  readonly #path: () => string;
  #offset = 0;
  #partialLine = '';

  /** The path changes when the file's host is turned on or off. */
  constructor(path: () => string) {
    this.#path = path;
  }

  /** The lines that were completed since the last call. Throws if the log cannot be read. */
  lines(): readonly string[] {
    const path = this.#path();
    const found = readFrom(path, this.#offset);
    if (found === null) return [];
    const isRotated = found.size < this.#offset;
    const text = isRotated ? (readFrom(`${path}.0`, this.#offset)?.text ?? '') : found.text;
    this.#offset = isRotated ? 0 : this.#offset + text.length;
    const lines = (this.#partialLine + text).split('\n');
    this.#partialLine = lines.pop() ?? '';
    return isRotated ? [...lines, ...this.lines()] : lines;
  }
}

/** An open file would keep its host's file system mounted after a power cut, so none stays open. */
function readFrom(path: string, offset: number): { text: string; size: number } | null {
  const file = openIfPresent(path);
  if (file === null) return null;
  try {
    const { size } = fstatSync(file);
    const buffer = Buffer.alloc(Math.max(0, size - offset));
    const length = readSync(file, buffer, 0, buffer.length, offset);
    return { text: buffer.toString('latin1', 0, length), size };
  } finally {
    closeSync(file);
  }
}

/** Null if the VM has not run on that host yet, or the host is just going down. */
function openIfPresent(path: string, isRetry = false): number | null {
  try {
    return openSync(path, 'r');
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === 'ENOENT') return null;
    // A path through /proc/PID/root can fail like this while the process exits. Then it is absent.
    if (!isRetry && (code === 'ESRCH' || code === 'EACCES')) return openIfPresent(path, true);
    throw error;
  }
}
