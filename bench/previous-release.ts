/** Builds the previous release once from the git history, so that tests and benchmarks can run it. */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const RELEASE_0_4_0 = '9c376fc72';
const SCRIPT = fileURLToPath(new URL('../../scripts/release.mjs', import.meta.url));
/** The build script's exit status when the clone lacks the release's commit. */
const EXIT_UNKNOWN = 3;

/** Returns the directory of a built checkout of 0.4.0, or the reason why there is none. */
export function previousRelease(): string | { readonly whyNot: string } {
  if (!existsSync(SCRIPT)) return { whyNot: 'only a checkout can build release 0.4.0' };
  const { status, stdout, stderr } = spawnSync(process.execPath, [SCRIPT, RELEASE_0_4_0], {
    encoding: 'utf8',
  });
  if (status === EXIT_UNKNOWN) return { whyNot: stderr.trim() };
  if (status !== 0) throw new Error(`release ${RELEASE_0_4_0} was not built: ${stderr}`);
  return stdout.trim();
}
