/** Runs the test that a planted bug must turn red. */
import { execFile } from 'node:child_process';
import type { CatchingTest } from './bug.ts';
import type { Copy } from './workshop.ts';

export interface TestVerdict {
  readonly isCaught: boolean;
  /** The line that shows the catch, or else the end of the test's output. */
  readonly output: string;
}

const OUTPUT_BYTES_MAX = 2 ** 28;
const SHOWN_CHARACTERS = 3_000;

/** The test runner sets the time limit. */
export function runCatchingTest(copy: Copy, test: CatchingTest): Promise<TestVerdict> {
  const args = ['scripts/test.mjs', test.file, '--name', test.name];
  // Node's test runner does nothing if it believes that it was started by another.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  const options = { cwd: copy.root, env, maxBuffer: OUTPUT_BYTES_MAX };
  return new Promise((resolve) => {
    execFile(process.execPath, args, options, (_, stdout, stderr) =>
      resolve(judge(test, stdout + stderr)),
    );
  });
}

function judge({ name, says }: CatchingTest, output: string): TestVerdict {
  const lines = output.split('\n');
  const failure = lines.find((line) => line.includes('✖') && line.includes(name));
  const complaint = lines.find((line) => line.includes(says));
  return failure !== undefined && complaint !== undefined
    ? { isCaught: true, output: complaint.trim() }
    : { isCaught: false, output: output.slice(-SHOWN_CHARACTERS) };
}
