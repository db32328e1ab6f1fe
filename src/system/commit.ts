/** Finds the git commit that this code was built from. */
import { execFileSync } from 'node:child_process';
import { checkout } from '../util/checkout.ts';

/**
 * The commit hash recorded in benchmark results and replay files. It ends in `-dirty` with local
 * changes, and is `unknown` without git.
 */
export function currentGitCommit(): string {
  const git = (...args: string[]): string =>
    execFileSync('git', args, {
      cwd: checkout,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'ignore'],
    });
  try {
    const changed = git('status', '--porcelain', '--untracked-files=no') !== '';
    return git('rev-parse', 'HEAD').trim() + (changed ? '-dirty' : '');
  } catch {
    return 'unknown'; // an installed package has no repository
  }
}
