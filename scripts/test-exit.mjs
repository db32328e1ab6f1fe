// scripts/test.mjs loads this module into each test file's process. A test that fails often skips its
// clean-up, and what it left open would keep the process alive until the runner's time limit.
// Node's --test-force-exit would also end a file that passes, and so hide a leak in dwcp.
import { afterEach, beforeEach } from 'node:test';

/** Time for the file's `after` hooks, which end the processes that it started. */
const CLEAN_UP_MS = Number(process.env['DWCP_TEST_CLEAN_UP_MS'] ?? 20_000);

if (/\.test\.m?js$/.test(process.argv[1] ?? '')) {
  let runningCount = 0;
  // Node sets the exit code as soon as a test fails.
  const timer = setInterval(() => {
    if (process.exitCode && runningCount === 0) process.exit();
  }, CLEAN_UP_MS).unref();
  // The runner sends this at its time limit. A lab catches it, and the next test would go on.
  process.once('SIGTERM', () => setTimeout(() => process.exit(1), CLEAN_UP_MS));
  beforeEach(() => {
    runningCount += 1;
  });
  afterEach(() => {
    runningCount -= 1;
    timer.refresh();
  });
}
