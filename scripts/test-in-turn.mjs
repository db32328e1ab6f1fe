// Runs several test files in one process, for test-groups.mjs.
import { describe } from 'node:test';
import { pathToFileURL } from 'node:url';
import { recordCost } from './test-cost.mjs';

/** Each file is a suite, so that its hooks apply to its own tests. It is loaded once the one before has ended. */
export async function runInTurn(files) {
  for (const file of files) {
    await describe(file, () => import(pathToFileURL(file)));
    recordCost(file);
  }
}
