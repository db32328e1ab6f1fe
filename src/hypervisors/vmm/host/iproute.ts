/** Reads and changes network interfaces through iproute2, which speaks netlink and prints JSON. */
import { execFile } from 'node:child_process';
import { DwcpError } from '../../../util/errors.ts';
import { shellQuote } from '../../../util/shell.ts';

/** One interface, as `ip -j -d link` prints it. */
export interface IpLink {
  readonly ifindex: number;
  readonly ifname: string;
  readonly altnames?: readonly string[];
  readonly flags: readonly string[];
  readonly mtu: number;
  readonly address?: string;
  readonly txqlen?: number;
  readonly ifalias?: string;
  readonly master?: string;
  /** The parent interface, if it is in this network namespace. */
  readonly link?: string | null;
  readonly xdp?: unknown;
  readonly linkinfo?: {
    readonly info_kind?: string;
    readonly info_data?: Readonly<Record<string, unknown>>;
    readonly info_slave_kind?: string;
    readonly info_slave_data?: Readonly<Record<string, unknown>>;
  };
}

export interface VlanRange {
  readonly first: number;
  readonly last: number;
  readonly isPvid: boolean;
  readonly isUntagged: boolean;
}

export interface Command {
  readonly argv: readonly string[];
  readonly env?: Readonly<Record<string, string>> | undefined;
}

/** One interface, as `bridge -j -compressvlans vlan` prints it. */
export interface PortVlans {
  readonly ifname: string;
  readonly vlans?: readonly {
    readonly vlan: number;
    readonly vlanEnd?: number;
    readonly flags?: readonly string[];
  }[];
}

const COMMAND_TIMEOUT_MS = 30_000;
const OUTPUT_BYTES_MAX = 64 * 2 ** 20;
const ERROR_TEXT_LENGTH_MAX = 500;

/** Each command's output, or null if it failed. Empty if the shell itself failed. */
type OutputByCommand = ReadonlyMap<string, string | null>;

interface CommandBatch {
  readonly lines: Set<string>;
  readonly outputs: Promise<OutputByCommand>;
}

/** The batch that has not started yet. */
let pendingBatch: CommandBatch | null = null;

/** Resolves with the command's output. Rejects with an `Error` that says what it complained of. */
export function runProgram(
  { argv, env }: Command,
  killSignal: NodeJS.Signals = 'SIGKILL',
): Promise<string> {
  const [program = '', ...args] = argv;
  const options = {
    timeout: COMMAND_TIMEOUT_MS,
    killSignal,
    maxBuffer: OUTPUT_BYTES_MAX,
    // A service's PATH often lacks the directories of `bridge` and `tc`.
    env: { ...process.env, PATH: `${process.env['PATH']}:/usr/sbin:/sbin`, ...env },
  } as const;
  return new Promise((resolve, reject) => {
    execFile(program, args, options, (cause, stdout, stderr) => {
      if (cause === null) return resolve(stdout);
      const why = cause.killed
        ? `no end within ${COMMAND_TIMEOUT_MS / 1000} s`
        : stderr.trim().slice(-ERROR_TEXT_LENGTH_MAX) ||
          `it ended with ${cause.signal ?? cause.code}`;
      reject(new Error(`"${argv.join(' ')}" failed: ${why}`, { cause }));
    });
  });
}

/** Runs `ip`, `bridge` or `tc`. Rejects with `ERR_DWCP_INCOMPATIBLE`. */
export function runIproute(...argv: readonly string[]): Promise<string> {
  return runProgram({ argv }).catch((cause: Error) => {
    const what = `cannot read or configure the VM's network interfaces: ${cause.message}`;
    throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
      hint: 'The agent needs iproute2 and permission to configure interfaces. See: dwcp doctor',
      cause,
    });
  });
}

/**
 * Runs a command that changes nothing. Null if it fails. Commands that are asked for together share
 * one shell, because each process that the agent starts blocks it for several milliseconds.
 */
export async function batchedOutputOf(argv: readonly string[]): Promise<string | null> {
  const answer = await runInBatch(argv);
  // One command that hangs must not make the others count as failed.
  return answer.hasRun ? answer.output : runProgram({ argv }).catch(() => null);
}

async function runInBatch(
  argv: readonly string[],
): Promise<{ readonly hasRun: boolean; readonly output: string | null }> {
  const line = argv.map(shellQuote).join(' ');
  pendingBatch ??= newBatch();
  pendingBatch.lines.add(line);
  const outputs = await pendingBatch.outputs;
  return { hasRun: outputs.has(line), output: outputs.get(line) ?? null };
}

function newBatch(): CommandBatch {
  const lines = new Set<string>();
  const outputs = Promise.resolve().then(() => {
    pendingBatch = null;
    return runInShell([...lines]).catch((): OutputByCommand => new Map());
  });
  return { lines, outputs };
}

async function runInShell(lines: readonly string[]): Promise<OutputByCommand> {
  // A shell runs its trap during `wait`, but not while a command is in the foreground.
  const commands = lines.map((line) => `${line} & wait $!; printf '\\0%s\\0' $?`);
  const script = ["trap 'kill -KILL $!; exit 1' TERM", ...commands].join('\n');
  const fields = (await runProgram({ argv: ['/bin/sh', '-c', script] }, 'SIGTERM')).split('\0');
  return new Map(
    lines.map((line, at) => [line, fields[2 * at + 1] === '0' ? (fields[2 * at] ?? '') : null]),
  );
}

export async function queryIprouteJson<T>(
  program: string,
  ...args: readonly string[]
): Promise<readonly T[]> {
  const argv = [program, '-j', ...args];
  // A command that failed runs again by itself, to learn its complaint.
  const text = (await runInBatch(argv)).output ?? (await runIproute(...argv));
  return JSON.parse(text.trim() || '[]') as readonly T[];
}

export function readLinks(): Promise<readonly IpLink[]> {
  return queryIprouteJson('ip', '-d', 'link', 'show');
}

/** Asks only if a bridge filters, because a kernel without VLAN filtering fails the request. */
export async function readVlans(links: readonly IpLink[]): Promise<readonly PortVlans[]> {
  const hasVlanFiltering = links.some(
    (link) => isBridge(link) && vlanFilterProtocolOf(link) !== 'off',
  );
  return hasVlanFiltering ? queryIprouteJson('bridge', '-compressvlans', 'vlan', 'show') : [];
}

export function vlansOf(all: readonly PortVlans[], name: string): readonly VlanRange[] {
  const vlans = all.find(({ ifname }) => ifname === name)?.vlans ?? [];
  return vlans.map(({ vlan, vlanEnd = vlan, flags = [] }) => ({
    first: vlan,
    last: vlanEnd,
    isPvid: flags.includes('PVID'),
    isUntagged: flags.includes('Egress Untagged'),
  }));
}

export function findLinkByName(
  links: readonly IpLink[],
  name: string | null | undefined,
): IpLink | undefined {
  return links.find(({ ifname }) => ifname === name);
}

export function linkKindOf(link: IpLink): string {
  return link.linkinfo?.info_kind ?? 'device';
}

export function isBridge(link: IpLink): boolean {
  return linkKindOf(link) === 'bridge';
}

export function linkInfoDataOf(link: IpLink, key: string): unknown {
  return link.linkinfo?.info_data?.[key];
}

/** The VLAN protocol that a bridge filters by, or `off`. */
export function vlanFilterProtocolOf(bridge: IpLink): string {
  if (!linkInfoDataOf(bridge, 'vlan_filtering')) return 'off';
  return String(linkInfoDataOf(bridge, 'vlan_protocol') ?? '802.1Q');
}
