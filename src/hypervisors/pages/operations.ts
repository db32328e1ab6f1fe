/** The real `PageOperations`: hashes and compares guest pages with the native addon. */

import { randomBytes } from 'node:crypto';
import {
  createPageSet,
  digestPages,
  hashPages,
  removeEqualPages,
  removeIntactPages,
  scanDigests,
  watchWrites,
} from '../../native.ts';
import type { PageOperations } from '../../ports/memory-process.ts';
import { completeFromPromise } from '../../util/promised.ts';

export const nativePageOperations: PageOperations = {
  nowUs: () => performance.now() * 1000,
  later: (run) => void setImmediate(run),
  after: (delayMs, run) => void setTimeout(run, delayMs).unref(),
  randomBytes,
  createPageSet,
  digestPages: (region, firstPage, pageCount, key) =>
    digestPages(region, firstPage, pageCount, key, 'skip'),
  scanDigests: (region, firstPage, pageCount, key, done) =>
    completeFromPromise(() => scanDigests({ region }, firstPage, pageCount, key), done),
  removeIntactPages: (region, table, pages, key, done) =>
    completeFromPromise(() => removeIntactPages(region, table, pages, key), done),
  watchWrites,
  hashPages,
  removeEqualPages,
};
