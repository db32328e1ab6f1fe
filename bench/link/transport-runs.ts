/** Runs dwcp or a competitor once, as two processes, and collects their final reports. */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Wan } from '../../src/lab/wan/wan.ts';
import type { CongestionControl } from '../../src/ports/transport.ts';
import { assert } from '../../src/util/assert.ts';
import { checkout } from '../../src/util/checkout.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { CONGESTION_CONTROL } from './congestion-control.ts';
import type { EndPlan, EndReport } from './transport-end.ts';

const END = fileURLToPath(new URL('./transport-end.js', import.meta.url));

export interface Shape {
  readonly streams: number;
  readonly chunkBytes: number;
  readonly regionBytes: number;
  readonly passes: number;
}

/** The result of one run, of dwcp or of a competitor. */
export interface Run {
  readonly bytesPerSec: number;
  readonly cpuSecondsPerGb: number;
}

/** The network path of a run. Defaults: loopback, datacenter congestion control, no encryption. */
export interface Path {
  readonly keyBits?: EndPlan['keyBits'];
  readonly congestionControl?: CongestionControl;
  readonly wan?: Wan;
}

export async function runOurs(
  shape: Shape,
  { keyBits = 0, congestionControl = CONGESTION_CONTROL, wan }: Path = {},
): Promise<Run & { readonly grownBytes: number }> {
  const plan = { ...shape, congestionControl, keyBits };
  const host = wan?.addresses.b ?? '127.0.0.1';
  const receiver = startEnd(
    { ...plan, role: 'receiver', address: { host, port: 0 } },
    wan?.enter.b,
  );
  try {
    const { port } = await reportOf(receiver, 'listening');
    const sender = startEnd({ ...plan, role: 'sender', address: { host, port } }, wan?.enter.a);
    try {
      const sent = await reportOf(sender, 'sent');
      receiver.send('finish');
      const received = await reportOf(receiver, 'allReceived');
      assert(received.bytes === shape.regionBytes * shape.passes, `${received.bytes} bytes landed`);
      assert(received.digest === sent.digest, 'source and destination memory differ');
      return {
        bytesPerSec: received.bytes / sent.seconds,
        cpuSecondsPerGb: (sent.cpuSeconds + received.cpuSeconds) / (received.bytes / 1e9),
        grownBytes: Math.max(sent.grownBytes, received.grownBytes),
      };
    } finally {
      sender.kill('SIGKILL');
    }
  } finally {
    receiver.kill('SIGKILL');
  }
}

function startEnd(plan: EndPlan, enter: readonly string[] = []): ChildProcess {
  const [first = '', ...rest] = [...enter, process.execPath, END, JSON.stringify(plan)];
  return spawn(first, rest, { stdio: ['ignore', 2, 2, 'ipc'] });
}

function reportOf<T extends EndReport['type']>(
  child: ChildProcess,
  type: T,
): Promise<Extract<EndReport, { type: T }>> {
  return new Promise((resolve, reject) => {
    child.on('message', (message: EndReport) => {
      if (message.type === type) resolve(message as Extract<EndReport, { type: T }>);
    });
    child.on('exit', (code) => reject(new Error(`an end of the transport bench died (${code})`)));
  });
}

export async function runBaseline(shape: Shape): Promise<Run> {
  const args = [shape.streams, shape.chunkBytes, shape.regionBytes, shape.passes].map(String);
  const child = spawn(join(checkout, 'build/peers/landing'), [...args, CONGESTION_CONTROL], {
    stdio: ['ignore', 'pipe', 2],
  });
  const { bytes, seconds, cpuSeconds } = JSON.parse(await outputOf(child)) as {
    bytes: number;
    seconds: number;
    cpuSeconds: number;
  };
  return { bytesPerSec: bytes / seconds, cpuSecondsPerGb: cpuSeconds / (bytes / 1e9) };
}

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
  const port = String(20_000 + Math.floor(Math.random() * 10_000));
  const server = spawn('iperf3', ['-s', '-1', '-B', '127.0.0.1', '-p', port, '--forceflush'], {
    stdio: ['ignore', 'pipe', 2],
  });
  try {
    if (server.stdout !== null) await once(server.stdout, 'data'); // its banner comes once it listens
    const bytes = String(shape.regionBytes * shape.passes);
    const flags = ['-P', String(shape.streams), '-l', '1M', '-C', CONGESTION_CONTROL, '-n', bytes];
    const client = spawn('iperf3', ['-c', '127.0.0.1', '-p', port, ...flags, '--json'], {
      stdio: ['ignore', 'pipe', 2],
    });
    const { end } = JSON.parse(await outputOf(client)) as IperfReport;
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

async function outputOf(child: ChildProcess): Promise<string> {
  let text = '';
  child.stdout?.setEncoding('utf8').on('data', (part: string) => {
    text += part;
  });
  const [code] = (await once(child, 'close')) as [number | null];
  assert(code === 0, `${child.spawnfile} ended with ${code}: ${text.slice(-500)}`);
  return text;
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
