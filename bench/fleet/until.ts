import { setTimeout as sleep } from 'node:timers/promises';
import { DwcpError } from '../../src/util/errors.ts';

const TIMEOUT_MS = 120_000;
const LOOK_EVERY_MS = 200;

/** Rejects with `ERR_DWCP_TIMEOUT`, naming `what`, when the condition does not come to hold. */
export async function until(what: string, holds: () => Promise<boolean>): Promise<void> {
  const endMs = performance.now() + TIMEOUT_MS;
  while (!(await holds())) {
    if (performance.now() > endMs)
      throw new DwcpError('ERR_DWCP_TIMEOUT', `never happened: ${what}`);
    await sleep(LOOK_EVERY_MS);
  }
}
