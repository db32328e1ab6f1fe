/** Builds an earlier release once from the git history, so that tests can run it. */
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const SCRIPT = fileURLToPath(new URL('../../../scripts/release.mjs', import.meta.url));
/** The build script's exit status when the clone lacks the release's commit. */
const EXIT_UNKNOWN = 3;

/** Returns the path of the release's `dwcp`, or the reason why it is unavailable. */
export function releaseProgram(release: string = '3fe6deb'): string | { readonly whyNot: string } {
  const { status, stdout, stderr } = spawnSync(process.execPath, [SCRIPT, release], {
    encoding: 'utf8',
  });
  if (status === EXIT_UNKNOWN) return { whyNot: stderr.trim() };
  if (status !== 0) throw new Error(`release ${release} was not built: ${stderr}`);
  return join(stdout.trim(), 'bin/dwcp.js');
}
