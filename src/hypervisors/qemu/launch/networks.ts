/** The host-side backends of a VM's NICs. */
import { DwcpError } from '../../../util/errors.ts';
import { descriptorLinks } from '../../process/find.ts';
import { type CommandOption, OptionSettings, readCommandLine } from '../../vmm/command-line.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { tapOptions } from '../network/tap-options.ts';

export interface NetworkBackend {
  /**
   * The backend's `id=`. Backends without one are numbered `#0`, `#1` and so on, in command-line
   * order.
   */
  readonly id: string;
  /** QEMU's backend type, such as `tap` or `user`. */
  readonly type: string;
  /** The settings that `info network` prints. */
  readonly settings: OptionSettings;
  readonly queues: number;
}

/** Parses the human monitor's text, because QMP has no query for network backends. */
export async function readNetworkBackends(qmp: QmpClient): Promise<readonly NetworkBackend[]> {
  const command = { 'command-line': 'info network' };
  const text = await qmp.ask<string>('human-monitor-command', command);
  // Each queue of a backend has a line of its own.
  const lines = [...text.matchAll(/([^\s:]+): index=\d+,type=(\w+),?(\S*)/g)].filter(
    ([, , type]) => type !== 'nic',
  );
  const found = lines.flatMap((line) => {
    const [, id = '', type = '', settings = ''] = line;
    const queues = lines.filter(([, other]) => other === id);
    if (queues[0] !== line) return [];
    return [{ id, type, settings: OptionSettings.read(settings, 'info'), queues: queues.length }];
  });
  // Names that QEMU generates contain an increasing number, which gives their order.
  const autoNamedNetworks = found
    .filter(({ id }) => id.startsWith('#'))
    .sort((a, b) => creationIndexOf(a) - creationIndexOf(b));
  return found.map((each) => {
    return each.id.startsWith('#') ? { ...each, id: `#${autoNamedNetworks.indexOf(each)}` } : each;
  });
}

function creationIndexOf({ id }: NetworkBackend): number {
  return Number(id.replace(/\D/g, ''));
}

/** The tap backends in the order of their creation: those of the command line first. */
export function tapsInCreationOrder(
  networks: readonly NetworkBackend[],
  args: readonly string[],
): readonly NetworkBackend[] {
  const configuredIds = tapOptions(readCommandLine(args)).map(({ id }) => id);
  const creationRankOf = ({ id }: NetworkBackend): number =>
    configuredIds.includes(id) ? configuredIds.indexOf(id) : configuredIds.length;
  return networks
    .filter(({ type }) => type === 'tap')
    .sort((a, b) => creationRankOf(a) - creationRankOf(b));
}

/**
 * The `-netdev` of a hot-plugged NIC. Throws `ERR_DWCP_UNSUPPORTED` unless the type is `tap` or
 * `user`.
 */
export function hotPluggedNetdevOption(
  id: string,
  networks: readonly NetworkBackend[],
  pid: number,
): CommandOption {
  const network = networks.find((each) => each.id === id);
  const { type, settings } = network ?? { type: 'unknown', settings: OptionSettings.of({}) };
  if (type === 'tap') {
    const vhost = descriptorLinks(pid).includes('/dev/vhost-net') ? 'on' : null;
    const queues = network !== undefined && network.queues > 1 ? network.queues : null;
    const scriptlessTapSettings = OptionSettings.of(
      { type, id, script: 'no', downscript: 'no' },
      false,
    );
    const value = scriptlessTapSettings.with({ vhost, queues });
    return { name: 'netdev', value: String(value) };
  }
  if (type === 'user') {
    const net = `${settings.get('net')}/24`;
    const restrict = settings.get('restrict') ?? 'off';
    return { name: 'netdev', value: String(OptionSettings.of({ type, id, net, restrict }, false)) };
  }
  const what = `network ${id} (${type}) was added while the VM ran, and cannot be recreated at the destination`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: `Unplug its NIC and run netdev_del ${id}, or restart the VM with both on its command line.`,
  });
}
