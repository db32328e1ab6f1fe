/** Two network namespaces on this machine, joined by a rate-limited veth pair. */
import { execFileSync } from 'node:child_process';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { DwcpError } from '../../src/util/errors.ts';

export interface TwoHosts {
  /** The names of the network namespaces. */
  readonly a: string;
  readonly b: string;
  readonly addresses: { readonly a: string; readonly b: string };
  /** A command prefix that runs the command on that host. */
  readonly enter: { readonly a: readonly string[]; readonly b: readonly string[] };
}

const ADDRESSES = { a: '10.213.77.1', b: '10.213.77.2' };
/** Timers fire late on a virtual machine, so a smaller token bucket would not reach its rate. */
const BURST = '1mb';
const QUEUE_LATENCY = '20ms';

/** Runs `work` on the two hosts, and removes the namespaces afterwards, even on a signal. */
export async function onShapedLink<T>(
  bitsPerSec: number,
  work: (hosts: TwoHosts) => Promise<T>,
): Promise<T> {
  const names = { a: `dwcp-${process.pid}-a`, b: `dwcp-${process.pid}-b` };
  const remove = (): void => {
    for (const name of Object.values(names)) attempt(['netns', 'delete', name]);
  };
  return withCleanUp(remove, async () => {
    connect(names, bitsPerSec);
    const enter = (name: string): string[] => ['nsenter', `--net=/run/netns/${name}`, '--'];
    return await work({
      ...names,
      addresses: ADDRESSES,
      enter: { a: enter(names.a), b: enter(names.b) },
    });
  });
}

function connect(names: { readonly a: string; readonly b: string }, bitsPerSec: number): void {
  ip('netns', 'add', names.a);
  ip('netns', 'add', names.b);
  const peer = ['peer', 'name', 'wire', 'netns', names.b];
  ip('-n', names.a, 'link', 'add', 'wire', 'type', 'veth', ...peer);
  for (const host of ['a', 'b'] as const) {
    const name = names[host];
    ip('-n', name, 'address', 'add', `${ADDRESSES[host]}/30`, 'dev', 'wire');
    ip('-n', name, 'link', 'set', 'lo', 'up');
    ip('-n', name, 'link', 'set', 'wire', 'up');
  }
  shapeLink(names, bitsPerSec);
}

/** Sets the rate in both directions. 0 lifts the limit. */
export function shapeLink({ a, b }: Pick<TwoHosts, 'a' | 'b'>, bitsPerSec: number): void {
  const limited = ['tbf', 'rate', `${bitsPerSec}bit`, 'burst', BURST, 'latency', QUEUE_LATENCY];
  const shape = ['dev', 'wire', 'root', ...(bitsPerSec > 0 ? limited : ['noqueue'])];
  for (const name of [a, b]) run('tc', ['-n', name, 'qdisc', 'replace', ...shape]);
}

export function ip(...args: readonly string[]): void {
  run('ip', args);
}

function attempt(args: readonly string[]): void {
  try {
    execFileSync('ip', args, { stdio: 'ignore' });
  } catch {
    // The namespace was never created.
  }
}

function run(command: string, args: readonly string[]): void {
  try {
    execFileSync(command, args, { encoding: 'utf8', stdio: ['ignore', 'ignore', 'pipe'] });
  } catch (cause) {
    const errorText = (cause as { readonly stderr?: string }).stderr?.trim() || String(cause);
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', `${command} ${args.join(' ')}: ${errorText}`, {
      hint: "The benchmark's network needs root, network namespaces, and: apt-get install -y iproute2",
      cause,
    });
  }
}
