/** The lab's power switch. A host asks for a power cut with a file, which goes once it is done. */
import { existsSync, type FSWatcher, rmSync, watch } from 'node:fs';
import { join } from 'node:path';
import { EXCHANGE, type LabHost } from './host.ts';

/** For `fencing.command`. */
export const FENCING_COMMAND: readonly string[] = [
  ...['sh', '-c', 'touch "$0" && while [ -e "$0" ]; do sleep 0.05; done'],
  `${EXCHANGE}/fence-@HOST@`,
];

export function serveFencing(hosts: readonly LabHost[]): FSWatcher {
  return watch(EXCHANGE, async (event, file) => {
    const host = hosts.find(({ name }) => file === `fence-${name}`);
    const request = join(EXCHANGE, file ?? '');
    if (event !== 'rename' || host === undefined || !existsSync(request)) return;
    await host.powerOff();
    rmSync(request, { force: true });
  });
}
