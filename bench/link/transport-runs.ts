/** Runs dwcp or a competitor once, as two processes, and collects their final reports. */

import { execFile, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { freePort } from '../../src/lab/free-ports.ts';
import type { BulkRdmaCounters } from '../../src/ports/rdma.ts';
import { assert } from '../../src/util/assert.ts';
import { checkout } from '../../src/util/checkout.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { Child } from '../child.ts';
import { formatFigure } from '../harness.ts';
import { CONGESTION_CONTROL } from './congestion-control.ts';
import type { End, Shape } from './transport-end.ts';

const END = new URL('./transport-end.js', import.meta.url);

/** The result of one run, of dwcp or of a competitor. */
export interface Run {
  readonly bytesPerSec: number;
  readonly cpuSecondsPerGb: number;
}

export function describeRun({ bytesPerSec }: Pick<Run, 'bytesPerSec'>): string {
  return `${formatFigure(bytesPerSec)} bytes/s`;
}

export interface OurRun extends Run {
  /** The peak growth of either end's resident set since the streams were attached. */
  readonly grownBytes: number;
  readonly source: BulkRdmaCounters;
  readonly target: BulkRdmaCounters;
}

export async function runOurs(shape: Shape): Promise<OurRun> {
  const receiver = new Child<End>(END, { ...shape, isSender: false });
  const sender = new Child<End>(END, { ...shape, isSender: true });
  try {
    await sender.call('connect', await receiver.call('listen'));
    await Promise.all([sender.call('startMeters'), receiver.call('startMeters')]);
    const seconds = await sender.call('send');
    const [sent, received] = await Promise.all([sender.call('report'), receiver.call('report')]);
    const bytes = received.receivedBytes;
    assert(bytes === shape.regionBytes * shape.passes, `${bytes} bytes landed`);
    assert(received.digest === sent.digest, 'source and destination memory differ');
    return {
      bytesPerSec: bytes / seconds,
      cpuSecondsPerGb: (sent.cpuSeconds + received.cpuSeconds) / (bytes / 1e9),
      grownBytes: Math.max(sent.grownBytes, received.grownBytes),
      source: sent.rdma,
      target: received.rdma,
    };
  } finally {
    await Promise.all([receiver.kill(), sender.kill()]);
  }
}

export async function runBaseline(shape: Shape): Promise<Run> {
  const args = [shape.streams, shape.chunkBytes, shape.regionBytes, shape.passes].map(String);
  const program = join(checkout, 'build/peers/landing');
  const { bytes, seconds, cpuSeconds } = await outputOf<LandingReport>(program, [
    ...args,
    CONGESTION_CONTROL,
  ]);
  return { bytesPerSec: bytes / seconds, cpuSecondsPerGb: cpuSeconds / (bytes / 1e9) };
}

type LandingReport = Readonly<Record<'bytes' | 'seconds' | 'cpuSeconds', number>>;

interface IperfReport {
  readonly end: {
    readonly sum_received: { readonly bytes: number; readonly bits_per_second: number };
    readonly sum_sent: { readonly seconds: number };
    readonly cpu_utilization_percent: {
      readonly host_total: number;
      readonly remote_total: number;
    };
  };
}

export async function runIperf(shape: Shape): Promise<Run> {
  const port = String(await freePort());
  const server = spawn('iperf3', ['-s', '-1', '-B', '127.0.0.1', '-p', port, '--forceflush'], {
    stdio: ['ignore', 'pipe', 2],
  });
  try {
    if (server.stdout !== null) await once(server.stdout, 'data'); // its banner comes once it listens
    const bytes = String(shape.regionBytes * shape.passes);
    const flags = ['-P', String(shape.streams), '-l', '1M', '-C', CONGESTION_CONTROL, '-n', bytes];
    const client = ['-c', '127.0.0.1', '-p', port, ...flags, '--json'];
    const { end } = await outputOf<IperfReport>('iperf3', client);
    const { host_total: host, remote_total: remote } = end.cpu_utilization_percent;
    const cpuSeconds = ((host + remote) / 100) * end.sum_sent.seconds;
    return {
      bytesPerSec: end.sum_received.bits_per_second / 8,
      cpuSecondsPerGb: cpuSeconds / (end.sum_received.bytes / 1e9),
    };
  } finally {
    server.kill('SIGKILL');
  }
}

async function outputOf<Json>(program: string, args: readonly string[]): Promise<Json> {
  return JSON.parse((await promisify(execFile)(program, args, { maxBuffer: 2 ** 26 })).stdout);
}

export function iperfVersion(): string {
  try {
    const text = execFileSync('iperf3', ['--version'], { encoding: 'utf8' });
    return text.split(' ').slice(0, 2).join(' ');
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', 'bench transport compares with iperf3', {
      hint: 'Install it: apt-get install -y iperf3',
      cause,
    });
  }
}
