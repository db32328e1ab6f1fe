/** An earlier release as a program to run, built once from the history of this checkout. */
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const SCRIPT = fileURLToPath(new URL('../../../scripts/release.mjs', import.meta.url));
/** Of the script, where a clone lacks the history. */
const EXIT_UNKNOWN = 3;

/** The path of its `dwcp`, or why there is none. */
export function releaseProgram(release: string = '3fe6deb'): string | { readonly whyNot: string } {
  const { status, stdout, stderr } = spawnSync(process.execPath, [SCRIPT, release], {
    encoding: 'utf8',
  });
  if (status === EXIT_UNKNOWN) return { whyNot: stderr.trim() };
  if (status !== 0) throw new Error(`release ${release} was not built: ${stderr}`);
  return join(stdout.trim(), 'bin/dwcp.js');
}
