/** One run of perftest's `ib_write_bw`, between two processes of this machine. */
import { execFile, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { freePort } from '../../src/lab/free-ports.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { until } from '../until.ts';

export interface RdmaEnd {
  readonly device: string;
  readonly port: number;
  readonly address: string;
  readonly gidIndex: number | null;
}

export interface WriteShape {
  readonly pairs: number;
  readonly messageBytes: number;
  /** The number of messages per queue pair. */
  readonly messages: number;
}

/**
 * From this many queue pairs on, each gets a shorter send queue, because a completion queue holds
 * only 32,767 entries.
 */
const MANY_PAIRS = 33;
const MANY_PAIRS_DEPTH = 16;
const DEPTH = 64;
/**
 * perftest first calibrates two clocks, and on a busy machine it sometimes prints nothing, prints
 * infinity or hangs.
 */
const TRIES_MAX = 25;
const PERFTEST_TIMEOUT_MS = 60_000;

/** The column of the average rate, in Gbit/s, in the one row of the result table. */
const AVERAGE_COLUMN = 3;

/** In bytes per second. */
export async function runWriteBandwidth(end: RdmaEnd, shape: WriteShape): Promise<number> {
  const { pairs, messageBytes, messages } = shape;
  const depth = Math.min(messages, pairs < MANY_PAIRS ? DEPTH : MANY_PAIRS_DEPTH);
  const flags = ['-q', pairs, '-s', messageBytes, '-n', messages, '-t', depth].map(String);
  let output = '';
  for (let tries = 0; tries < TRIES_MAX; tries += 1) {
    output = await runPair(end, flags).catch((error: Error) => error.message);
    const row = /#bytes.*\n\s*(\d.*)/.exec(output)?.[1] ?? '';
    const gigabits = Number(row.trim().split(/\s+/)[AVERAGE_COLUMN]);
    if (Number.isFinite(gigabits) && gigabits > 0) return (gigabits * 1e9) / 8;
  }
  throw new Error(`ib_write_bw measured nothing in ${TRIES_MAX} runs: ${output.slice(-500)}`);
}

export function perftestVersion(): string {
  const { stdout, error } = spawnSync('ib_write_bw', ['--version'], { encoding: 'utf8' });
  const version = /Version: (\S+)/.exec(stdout ?? '')?.[1];
  if (version !== undefined) return version;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', 'bench rdma compares with perftest', {
    hint: 'Install it: apt-get install -y perftest',
    cause: error,
  });
}

async function runPair(end: RdmaEnd, flags: readonly string[]): Promise<string> {
  const tcpPort = await freePort();
  const gid = end.gidIndex === null ? [] : ['-x', String(end.gidIndex)];
  const where = ['-d', end.device, '-i', String(end.port), '-p', String(tcpPort), ...gid];
  const args = ['-F', '--report_gbits', ...where, ...flags];
  const server = spawn('ib_write_bw', args, { stdio: 'ignore' });
  const exited = once(server, 'exit');
  const entry = new RegExp(`:${tcpPort.toString(16).toUpperCase()} [0-9A-F]+:0000 0A `);
  const listens = (): boolean => {
    assert(server.exitCode === null, 'ib_write_bw waits for its client');
    return ['tcp', 'tcp6'].some((file) => entry.test(readFileSync(`/proc/net/${file}`, 'utf8')));
  };
  try {
    await until(listens, 'ib_write_bw listens');
    const limits = { timeout: PERFTEST_TIMEOUT_MS, killSignal: 'SIGKILL' } as const;
    return (await promisify(execFile)('ib_write_bw', [...args, end.address], limits)).stdout;
  } finally {
    server.kill('SIGKILL');
    await exited;
  }
}
