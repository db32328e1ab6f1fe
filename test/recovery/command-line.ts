/** Runs `dwcp` against an agent of a test cluster. */
import { execFile, spawn } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { DemoCluster } from '../../src/lab/cluster.ts';

const BIN = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));

/** Resolves with the exit status and all that the command printed. */
export function dwcp({ directory }: DemoCluster, host: string, ...args: string[]): Promise<string> {
  const config = ['--config', join(directory, `${host}.yaml`)];
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  return new Promise((resolve) => {
    execFile(process.execPath, [BIN, ...args, ...config], { env }, (error, out, err) =>
      resolve(`${error?.code ?? 0} ${out}${err}`),
    );
  });
}

/** Runs a command that never ends. `lines` returns the whole lines that it has printed so far. */
export function followDwcp(
  { directory }: DemoCluster,
  host: string,
  ...args: string[]
): { lines(): readonly string[]; stop(): void } {
  const config = ['--config', join(directory, `${host}.yaml`)];
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  const child = spawn(process.execPath, [BIN, ...args, ...config], {
    env,
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  let output = '';
  child.stdout.on('data', (chunk) => (output += chunk));
  return { lines: () => output.split('\n').slice(0, -1), stop: () => void child.kill() };
}
