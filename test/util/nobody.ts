import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

export const NOBODY = 65534;

/** Debian's Node has no `process.setuid`. The capability lets it load a checkout in root's home. */
const AS_NOBODY = [
  ...[`--reuid=${NOBODY}`, `--regid=${NOBODY}`, '--clear-groups'],
  ...['--inh-caps=+dac_read_search', '--ambient-caps=+dac_read_search', process.execPath],
];

/** Runs the text of a module without privileges, and resolves with what it has printed. */
export async function runAsNobody(source: string, ...args: string[]): Promise<string> {
  const command = [...AS_NOBODY, '--input-type=module', '-e', source, ...args];
  return (await promisify(execFile)('setpriv', command)).stdout.trim();
}
