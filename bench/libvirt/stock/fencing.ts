/** The lab's power switch. A host asks for a power cut with a file, which goes once it is done. */
import { existsSync, type FSWatcher, rmSync, watch } from 'node:fs';
import { join } from 'node:path';
import type { StockHost } from './host.ts';

/** A directory of the lab that all hosts mount. */
export const EXCHANGE = '/srv/lab';

/** For `fencing.command`. */
export const FENCING_COMMAND: readonly string[] = [
  ...['sh', '-c', 'touch "$0" && while [ -e "$0" ]; do sleep 0.05; done'],
  `${EXCHANGE}/fence-@HOST@`,
];

export function serveFencing(exchange: string, hosts: readonly StockHost[]): FSWatcher {
  return watch(exchange, async (event, file) => {
    const host = hosts.find(({ name }) => file === `fence-${name}`);
    const request = join(exchange, file ?? '');
    if (event !== 'rename' || host === undefined || !existsSync(request)) return;
    await host.powerOff();
    rmSync(request, { force: true });
  });
}
