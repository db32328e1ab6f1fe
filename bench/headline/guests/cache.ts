/** Keeps saved guests in the user's cache directory, so that each is booted only once. */
import { createHash } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
} from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { withCleanUp } from '../../../src/lab/interruption.ts';

/**
 * Returns the directory that `make` filled for these ingredients, now or earlier. A guest takes
 * gigabytes, so it replaces the one of that name with other ingredients.
 */
export async function cachedGuest(
  name: string,
  ingredients: unknown,
  make: (directory: string) => Promise<void>,
): Promise<string> {
  const versions = join(savedGuestsDirectory(), name);
  const key = createHash('sha256').update(JSON.stringify(ingredients)).digest('hex').slice(0, 16);
  const directory = join(versions, key);
  if (existsSync(directory)) return directory;
  const draft = `${versions}.${process.pid}`;
  await withCleanUp(
    () => remove(draft),
    async () => {
      mkdirSync(draft, { recursive: true });
      await make(draft);
      // Another process may have been faster.
      if (existsSync(directory)) return;
      mkdirSync(versions, { recursive: true });
      for (const other of readdirSync(versions)) remove(join(versions, other));
      renameSync(draft, directory);
    },
  );
  return directory;
}

export function savedGuestsDirectory(): string {
  return join(process.env['XDG_CACHE_HOME'] || join(homedir(), '.cache'), 'dwcp', 'saved-guests');
}

export function versionOf(path: string): string {
  const { size, mtimeMs } = statSync(path, { throwIfNoEntry: false }) ?? {};
  return `${path} ${size} ${mtimeMs}`;
}

export function sourceOf(module: URL): string {
  return readFileSync(module, 'utf8');
}

function remove(path: string): void {
  rmSync(path, { recursive: true, force: true });
}
