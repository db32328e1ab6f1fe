/**
 * Connects an incoming VM's tap interfaces as they were on the source. The source's scripts never
 * run here. Their effect is reproduced instead: the interface is brought up and joins the bridge of
 * the same name.
 */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { promisify } from 'node:util';
import { DwcpError } from '../../../util/errors.ts';
import { type CommandOption, Settings } from '../command-line.ts';
import type { Qmp } from '../qmp.ts';
import { interfaceOf, readNetworks, type TapLink } from './networks.ts';

const run = promisify(execFile);

/** Settings that name a descriptor or a program at the source. */
const OF_SOURCE: ReadonlySet<string> = new Set([
  ...['fd', 'fds', 'vhostfd', 'vhostfds', 'script', 'downscript', 'helper', 'br'],
]);

/** Rewrites tap and bridge backends to taps that QEMU creates and leaves unconfigured. */
export function plainTaps(options: readonly CommandOption[]): readonly CommandOption[] {
  return options.map((option) => {
    if (!['netdev', 'nic', 'net'].includes(option.name)) return option;
    const settings = Settings.read(option.value ?? '', 'type');
    const type = settings.get('type');
    if (type !== 'tap' && type !== 'bridge') return option;
    const queues = settings.get('fds')?.split(':').length;
    const plain = settings
      .without((key) => OF_SOURCE.has(key))
      .with({
        type: 'tap',
        script: 'no',
        downscript: 'no',
        ...(queues === undefined ? {} : { queues: String(queues) }),
      });
    return { ...option, value: String(plain) };
  });
}

/**
 * Rewrites `script=no` as an empty name, which every QEMU accepts, because QEMU 11.2 deprecates
 * `script=no`. Use it only for the local process: agents of the first release refuse the empty name
 * from a peer.
 */
export function withEmptyScripts(args: readonly string[]): readonly string[] {
  return args.map((arg, at) => {
    if (!/^--?(?:netdev|nic|net)$/.test(args[at - 1] ?? '')) return arg;
    const settings = Settings.read(arg, 'type');
    const keys = ['script', 'downscript'].filter((key) => settings.get(key) === 'no');
    if (keys.length === 0) return arg;
    return String(settings.with(Object.fromEntries(keys.map((key) => [key, '']))));
  });
}

/**
 * The dry run of `connectTaps`: throws `ERR_DWCP_INCOMPATIBLE` if a bridge or the `ip` program is
 * missing. Changes no interface.
 */
export async function checkTaps(links: readonly TapLink[]): Promise<void> {
  for (const { id, bridge } of links) {
    if (bridge !== null && !isBridge(bridge)) throw noBridge(id, bridge);
  }
  const link = links.find(({ isUp, bridge }) => isUp || bridge !== null);
  if (link === undefined) return;
  await run('ip', ['-V']).catch((cause: unknown) => {
    throw notConnected(`network ${link.id}`, cause);
  });
}

export async function connectTaps(qmp: Qmp, pid: number, links: readonly TapLink[]): Promise<void> {
  if (links.length === 0) return;
  const networks = await readNetworks(qmp);
  for (const { id, isUp, bridge } of links) {
    const network = networks.find((each) => each.id === id);
    const name = network === undefined ? null : interfaceOf(network, pid);
    if (name === null || !(isUp || bridge !== null)) continue;
    if (bridge !== null && !isBridge(bridge)) throw noBridge(id, bridge);
    const master = bridge === null ? [] : ['master', bridge];
    await run('ip', ['link', 'set', 'dev', name, ...master, ...(isUp ? ['up'] : [])]).catch(
      (cause: unknown) => {
        throw notConnected(`interface ${name} of network ${id}`, cause);
      },
    );
  }
}

function notConnected(what: string, cause: unknown): DwcpError {
  return new DwcpError(
    'ERR_DWCP_INCOMPATIBLE',
    `the VM's ${what} cannot be connected on the destination, because the ip command failed: ${cause}`,
    {
      hint: 'The agent needs the program ip (iproute2) and permission to configure interfaces.',
      cause,
    },
  );
}

function isBridge(name: string): boolean {
  return /^[\w.-]{1,15}$/.test(name) && existsSync(`/sys/class/net/${name}/bridge`);
}

function noBridge(id: string, bridge: string): DwcpError {
  const what = `network ${id} is on bridge ${bridge} at the source, and the destination has no bridge of that name`;
  return new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: `Create it on the destination: ip link add ${bridge} type bridge`,
  });
}
