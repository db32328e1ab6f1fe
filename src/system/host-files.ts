/** Reads the small files that describe a host, such as those in /etc and /proc. */

import { readdirSync, readFileSync } from 'node:fs';
import { nullOnError } from '../util/errors.ts';

export interface HostFiles {
  /** Returns the file's trimmed text, or null if the file is missing or unreadable. */
  readText(path: string): string | null;
  /** The entries of a directory. Empty if the directory is missing. */
  listDirectory(path: string): readonly string[];
}

export const HOST_FILES: HostFiles = {
  readText: (path) => nullOnError(() => readFileSync(path, 'utf8').trim()),
  listDirectory: (path) => nullOnError(() => readdirSync(path)) ?? [],
};
