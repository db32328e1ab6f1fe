/** The port forwards of user networks, updated for `hostfwd_add` and `hostfwd_remove`. */
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import type { QmpClient } from '../../vmm/qmp.ts';

export interface UserNetwork {
  /** Null if QEMU generated the name. */
  readonly id: string | null;
  /** In the syntax of `hostfwd=`. */
  readonly forwards: readonly string[];
}

const FORWARD_ROW_PATTERN = /^ +(TCP|UDP)\[HOST_FORWARD\] +\d+ +(\S+) +(\d+) +(\S+) +(\d+)/gm;
const FORWARD_SPEC_PATTERN = /^(\w*):([^:]*):(\d+)-([^:]*):(\d+)$/;
const NETWORK_OPTIONS: ReadonlySet<string> = new Set(['netdev', 'nic', 'net']);

/** In the order of their creation. Parses the human monitor's text, because QMP has no such query. */
export async function readUserNetworks(qmp: QmpClient): Promise<readonly UserNetwork[]> {
  const text = await qmp.ask<string>('human-monitor-command', { 'command-line': 'info usernet' });
  return text.split(/^(?=(?:Hub|VLAN) -?\d+ \()/m).flatMap((part) => {
    const name = /^\w+ -?\d+ \((.+)\):/.exec(part)?.[1];
    if (name === undefined) return [];
    const forwards = [...part.matchAll(FORWARD_ROW_PATTERN)].map(
      ([, protocol = '', host, port, guest, guestPort]) => {
        return `${protocol.toLowerCase()}:${host === '*' ? '' : host}:${port}-${guest}:${guestPort}`;
      },
    );
    return [{ id: /^(?:#|__org)/.test(name) ? null : name, forwards: forwards.sort() }];
  });
}

export function withCurrentForwards(
  options: readonly CommandOption[],
  networks: readonly UserNetwork[],
): readonly CommandOption[] {
  const unnamedNetworks = networks.filter(({ id }) => id === null);
  const isUnnamedUserNetwork = (option: CommandOption): boolean =>
    userNetworkSettings(option)?.get('id') === null;
  // QEMU's default network has no option to which a forward could be added.
  const needsDefaultNetwork =
    !options.some(isUnnamedUserNetwork) && (unnamedNetworks[0]?.forwards.length ?? 0) > 0;
  const all = needsDefaultNetwork ? [...options, ...DEFAULT_NETWORK] : options;
  // QEMU creates the networks of `-nic` before those of `-net`.
  const unnamedInCreationOrder = all
    .filter(isUnnamedUserNetwork)
    .sort((a, b) => b.name.localeCompare(a.name));
  return all.map((option) => {
    const settings = userNetworkSettings(option);
    if (settings === null) return option;
    const id = settings.get('id');
    const network =
      id === null
        ? unnamedNetworks[unnamedInCreationOrder.indexOf(option)]
        : networks.find((n) => n.id === id);
    if (network === undefined) return option;
    const value = valueWithForwards(option.value ?? '', network.forwards);
    return value === null ? option : { ...option, value };
  });
}

/** What QEMU adds to a command line that has no network option. */
export const DEFAULT_NETWORK: readonly CommandOption[] = [
  { name: 'net', value: 'nic' },
  { name: 'net', value: 'user' },
];

function userNetworkSettings({ name, value }: CommandOption): OptionSettings | null {
  const settings = NETWORK_OPTIONS.has(name) ? OptionSettings.read(value ?? '', 'type') : null;
  // `-nic` without a type is a user network.
  return (settings?.get('type') ?? (name === 'nic' ? 'user' : '')) === 'user' ? settings : null;
}

/** The option's value with exactly these forwards. Null if it has them already. */
function valueWithForwards(value: string, forwards: readonly string[]): string | null {
  const settings = OptionSettings.read(value, 'type');
  const configured = settings.without((key) => key !== 'hostfwd').texts();
  const unchangedForwards = configured.filter(
    (one) =>
      !FORWARD_SPEC_PATTERN.test(one) ||
      forwards.some((liveForward) => matchesForward(one, liveForward)),
  );
  const added = forwards.filter(
    (liveForward) => !configured.some((one) => matchesForward(one, liveForward)),
  );
  if (unchangedForwards.length === configured.length && added.length === 0) return null;
  const wantedForwards = [...unchangedForwards, ...added];
  if (value.startsWith('{'))
    return String(settings.with({ hostfwd: wantedForwards.map((str) => ({ str })) }));
  return [settings.with({ hostfwd: null }), ...wantedForwards.map((one) => `hostfwd=${one}`)].join(
    ',',
  );
}

/** A typed forward may leave the protocol, the guest's address and the host's port to QEMU. */
function matchesForward(configured: string, liveForward: string): boolean {
  const [, protocol, host, port, guest, guestPort] = FORWARD_SPEC_PATTERN.exec(configured) ?? [];
  const forwardMatch = FORWARD_SPEC_PATTERN.exec(liveForward) ?? [];
  return (
    (protocol || 'tcp') === forwardMatch[1] &&
    (host === '0.0.0.0' ? '' : host) === forwardMatch[2] &&
    (port === '0' || port === forwardMatch[3]) &&
    (guest === '' || guest === forwardMatch[4]) &&
    guestPort === forwardMatch[5]
  );
}
