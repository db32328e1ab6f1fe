/** A mount whose server never answers. Importing this module gives the test mounts of its own. */
import './hosts/switch.ts';
import { execFileSync } from 'node:child_process';
import { closeSync, mkdirSync, openSync } from 'node:fs';

/** Mounts at `directory`, which it creates if need be. Returns what fails the calls that wait, and unmounts. */
export function hangMount(directory: string): () => void {
  mkdirSync(directory, { recursive: true });
  let server: number | null = openSync('/dev/fuse', 'r+');
  const options = 'fd=3,rootmode=40000,user_id=0,group_id=0';
  execFileSync('mount', ['-cin', '-t', 'fuse', '-o', options, 'hung', directory], {
    stdio: ['ignore', 'inherit', 'inherit', server],
  });
  return () => {
    if (server === null) return;
    closeSync(server);
    server = null;
    execFileSync('umount', ['-ciln', directory]);
  };
}
