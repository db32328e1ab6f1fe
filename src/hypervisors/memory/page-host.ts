/** The real `PageHost`: hashes and compares guest pages with the native addon. */
import { randomBytes } from 'node:crypto';
import { createPageSet, digestPages, hashPages, removeEqualPages } from '../../native.ts';
import type { PageHost } from '../../ports/memory-process.ts';

export const nativePageHost: PageHost = {
  nowUs: () => performance.now() * 1000,
  later: (run) => void setImmediate(run),
  randomBytes,
  createPageSet,
  digestPages,
  hashPages,
  removeEqualPages,
};
