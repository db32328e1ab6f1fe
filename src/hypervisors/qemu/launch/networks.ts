/** The host-side backends of a VM's NICs, and their bridges. */
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { basename } from 'node:path';
import { z } from 'zod';
import { DwcpError } from '../../../util/errors.ts';
import { type CommandOption, Settings } from '../command-line.ts';
import type { Qmp } from '../qmp.ts';

export interface Network {
  /**
   * The backend's `id=`. Backends without one are numbered `#0`, `#1` and so on, in command-line
   * order.
   */
  readonly id: string;
  /** QEMU's backend type, such as `tap` or `user`. */
  readonly type: string;
  /** The settings that `info network` prints. */
  readonly settings: Settings;
}

/** The state of a tap interface on the source, where a script, helper or manager set it up. */
export interface TapLink {
  readonly id: string;
  readonly isUp: boolean;
  /** Null when the interface is on no bridge. */
  readonly bridge: string | null;
}

const TAPS_MAX = 256;
const schema: z.ZodType<readonly TapLink[]> = z
  .array(z.object({ id: z.string(), isUp: z.boolean(), bridge: z.string().nullable() }))
  .max(TAPS_MAX);
const IFF_UP = 1;

/** Parses the human monitor's text, because QMP has no query for network backends. */
export async function readNetworks(qmp: Qmp): Promise<readonly Network[]> {
  const command = { 'command-line': 'info network' };
  const text = await qmp.ask<string>('human-monitor-command', command);
  const found = [...text.matchAll(/([^\s:]+): index=\d+,type=(\w+),?(\S*)/g)].flatMap((match) => {
    const [, id = '', type = '', settings = ''] = match;
    return type === 'nic' ? [] : [{ id, type, settings: Settings.read(settings, 'info') }];
  });
  // Names that QEMU generates contain an increasing number, which gives their order.
  const madeUp = found.filter(({ id }) => id.startsWith('#')).sort((a, b) => turnOf(a) - turnOf(b));
  return found.map((each) => {
    return each.id.startsWith('#') ? { ...each, id: `#${madeUp.indexOf(each)}` } : each;
  });
}

function turnOf({ id }: Network): number {
  return Number(id.replace(/\D/g, ''));
}

export function tapLinks(networks: readonly Network[], pid: number): readonly TapLink[] {
  return networks.flatMap((network) => {
    if (network.type !== 'tap') return [];
    const { id, settings } = network;
    const name = interfaceOf(network, pid);
    // For a tap created by qemu-bridge-helper, QEMU reports the bridge but not the interface name.
    if (name === null) return [{ id, isUp: true, bridge: settings.get('br') }];
    return [{ id, ...linkOf(name) }];
  });
}

/** The interface name of a tap, or null. Only the kernel knows the name of a tap passed as a descriptor. */
export function interfaceOf({ settings }: Network, pid: number): string | null {
  const name = settings.get('ifname');
  const fd = settings.get('fd');
  if (name !== null || fd === null) return name;
  return /^iff:\s*(\S+)/m.exec(textOf(`/proc/${pid}/fdinfo/${fd}`))?.[1] ?? null;
}

function linkOf(name: string): Omit<TapLink, 'id'> {
  const folder = `/sys/class/net/${name}`;
  const isUp = (Number(textOf(`${folder}/flags`)) & IFF_UP) !== 0;
  try {
    return { isUp, bridge: basename(readlinkSync(`${folder}/master`)) };
  } catch {
    return { isUp, bridge: null };
  }
}

export function asTapLinks(value: unknown): readonly TapLink[] | null {
  const checked = schema.safeParse(value);
  return checked.success ? checked.data : null;
}

/**
 * The `-netdev` of a hot-plugged NIC. Throws `ERR_DWCP_UNSUPPORTED` unless the type is `tap` or
 * `user`.
 */
export function networkOption(
  id: string,
  networks: readonly Network[],
  pid: number,
): CommandOption {
  const network = networks.find((each) => each.id === id);
  const { type, settings } = network ?? { type: 'unknown', settings: Settings.of({}) };
  if (type === 'tap') {
    const vhost = usesVhost(pid) ? { vhost: 'on' } : {};
    const value = Settings.of({ type, id, ...vhost, script: 'no', downscript: 'no' }, false);
    return { name: 'netdev', value: String(value) };
  }
  if (type === 'user') {
    const net = `${settings.get('net')}/24`;
    const restrict = settings.get('restrict') ?? 'off';
    return { name: 'netdev', value: String(Settings.of({ type, id, net, restrict }, false)) };
  }
  const what = `network ${id} (${type}) was added while the VM ran, and cannot be recreated at the destination`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: `Unplug its NIC and run netdev_del ${id}, or restart the VM with both on its command line.`,
  });
}

function usesVhost(pid: number): boolean {
  const folder = `/proc/${pid}/fd`;
  return readdirSync(folder).some((fd) => {
    try {
      return readlinkSync(`${folder}/${fd}`) === '/dev/vhost-net';
    } catch {
      return false; // Closed meanwhile.
    }
  });
}

function textOf(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return ''; // It is gone.
  }
}
