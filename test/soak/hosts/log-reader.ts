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

  /** The lines that were completed since the last call. */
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
  let file: number;
  try {
    file = openSync(path, 'r');
  } catch {
    return null; // The VM has not run there yet, or the host is just going down.
  }
  try {
    const { size } = fstatSync(file);
    const buffer = Buffer.alloc(Math.max(0, size - offset));
    const length = readSync(file, buffer, 0, buffer.length, offset);
    return { text: buffer.toString('latin1', 0, length), size };
  } finally {
    closeSync(file);
  }
}
