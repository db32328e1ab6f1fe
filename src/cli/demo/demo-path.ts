/**
 * Sets up the network between the demo's hosts. As root, internet mode uses an emulated WAN, with
 * hosts a and c in one network namespace and b in the other. The agents are reachable only from
 * inside, so the demo reruns itself there. Other modes use loopback.
 */
import { spawn } from 'node:child_process';
import { constants } from 'node:os';
import type { DemoClusterOptions } from '../../lab/cluster.ts';
import { withCleanUp } from '../../lab/interruption.ts';
import type { Wan } from '../../lab/wan/wan.ts';
import { DwcpError } from '../../util/errors.ts';

export interface DemoNetworkPath {
  /** Describes the network between the demo's hosts, for the printed result and the JSON output. */
  readonly describe: string;
  readonly cluster: Pick<DemoClusterOptions, 'hosts' | 'prefix'>;
}

export const LOOPBACK_NETWORK_PATH: DemoNetworkPath = { describe: 'loopback', cluster: {} };

/** Puts all hosts on one address. */
export function singleAddressNetworkPath(address: string): DemoNetworkPath {
  return { describe: address, cluster: { hosts: { a: address, b: address, c: address } } };
}

/**
 * The emulated network, which the demo passes as JSON in `--inside` when it reruns itself there.
 */
interface EmulatedWanSpec {
  readonly describe: string;
  readonly addresses: { readonly a: string; readonly b: string };
  readonly enterB: readonly string[];
}

const WAN_PROFILE = 'wan';
const BITS_PER_MBIT = 1e6;
/** Shells report death by a signal as 128 plus the signal's number. */
const SIGNAL_EXIT_CODE_BASE = 128;

export function parseDemoNetworkPath(json: string): DemoNetworkPath {
  const { describe, addresses, enterB } = JSON.parse(json) as EmulatedWanSpec;
  return {
    describe,
    cluster: {
      hosts: { a: addresses.a, b: addresses.b, c: addresses.a },
      prefix: (node) => (node === 'b' ? enterB : []),
    },
  };
}

/**
 * Reruns the demo in network namespaces that emulate a WAN. Resolves with its exit code, or with
 * the reason why the WAN could not be set up.
 */
export async function rerunDemoOnWan(): Promise<
  { readonly exitCode: number } | { readonly unavailableReason: string }
> {
  if (process.getuid?.() !== 0)
    return { unavailableReason: 'a WAN between network namespaces needs root' };
  const { withWan } = await import('../../lab/wan/wan.ts');
  let hasBegun = false;
  try {
    return await withWan({ profile: WAN_PROFILE }, async (wan) => {
      hasBegun = true;
      return { exitCode: await runInWanNamespace(wan) };
    });
  } catch (error) {
    if (hasBegun || !(error instanceof DwcpError)) throw error;
    return { unavailableReason: error.message };
  }
}

async function runInWanNamespace(wan: Wan): Promise<number> {
  const { shape, addresses, enter } = wan;
  const rate = `${shape.rateBitsPerSec / BITS_PER_MBIT} Mbit/s`;
  const describe = `${WAN_PROFILE}: ${rate}, ${shape.roundTripMs} ms, ${shape.lossPercent} % loss`;
  const emulatedNetwork: EmulatedWanSpec = { describe, addresses, enterB: enter.b };
  const rerunCommand = [...process.argv, '--inside', JSON.stringify(emulatedNetwork)];
  const [first = '', ...rest] = [...enter.a, ...rerunCommand];
  const child = spawn(first, rest, {
    stdio: 'inherit',
    env: { ...process.env, DWCP_NO_SETUP: '1' },
  });
  const exitCode = new Promise<number>((resolve, reject) => {
    child.once('error', reject);
    child.once('exit', (code, signal) =>
      resolve(signal === null ? (code ?? 1) : SIGNAL_EXIT_CODE_BASE + constants.signals[signal]),
    );
  });
  const stop = async (): Promise<void> => {
    if (child.exitCode === null && child.signalCode === null) child.kill('SIGTERM');
    await exitCode;
  };
  return await withCleanUp(stop, () => exitCode);
}
