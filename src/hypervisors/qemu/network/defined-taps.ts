/**
 * The networks of a defined VM. Besides QEMU's `br=`, a tap or bridge backend takes settings of
 * dwcp's own, which say what a script would otherwise do. QEMU never sees them.
 */

import {
  attachmentSchema,
  BRIDGE_PORT_FLAGS,
  type BridgePort,
  type TapAttachment,
} from '../../../ports/qemu/taps.ts';
import { DwcpError } from '../../../util/errors.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';
import type { VlanRange } from '../../vmm/host/iproute.ts';
import { defaultBridgePort, HOOK_ALIAS_PREFIX, unconnectedAttachment } from './attachment.ts';
import { rewriteTaps, type TapOption, tapOptions, withPortableTaps } from './tap-options.ts';

export interface ArgsAndTapAttachments {
  /** The arguments in QEMU's own terms, with plain taps. */
  readonly args: readonly string[];
  readonly attachments: readonly TapAttachment[];
}

const PORT_KEYS = ['vlan', 'trunk', ...BRIDGE_PORT_FLAGS];
const DWCP_ONLY_KEYS = ['mtu', 'macvtap', 'mode', 'hook', ...PORT_KEYS];
/** The bridge of `-netdev bridge` without `br=`, as in QEMU. */
const DEFAULT_BRIDGE = 'br0';

/** Throws `ERR_DWCP_USAGE` for a backend that could not be connected on any host. */
export function parseDefinedTaps(args: readonly string[]): ArgsAndTapAttachments {
  const options = readCommandLine(args);
  const attachments = tapOptions(options).map((tap) => attachmentOf(tap, options));
  if (attachments.length === 0) return { args, attachments };
  const qemuOptions = rewriteTaps(options, ({ settings }) =>
    settings.without((key) => DWCP_ONLY_KEYS.includes(key)),
  );
  return { args: writeCommandLine(withPortableTaps(qemuOptions)), attachments };
}

function attachmentOf(tap: TapOption, options: readonly CommandOption[]): TapAttachment {
  const { id } = tap;
  const settings = tap.settings.withDottedKeys();
  const [parent, hookLabel, mtu] = [
    settings.get('macvtap'),
    settings.get('hook'),
    settings.get('mtu'),
  ];
  const bridge = settings.get('br') ?? (settings.get('type') === 'bridge' ? DEFAULT_BRIDGE : null);
  const isConnected = (bridge ?? parent ?? hookLabel) !== null;
  const address = parent === null ? null : nicMacOf(tap, options);
  if (hasSetting(settings, 'fd') || hasSetting(settings, 'fds'))
    throw invalidTapError(tap, 'names a descriptor');
  if (!isConnected && !['no', ''].includes(settings.get('script') ?? 'default')) {
    throw invalidTapError(tap, "would run QEMU's default script, which a defined VM may not");
  }
  if (bridge !== null && parent !== null)
    throw invalidTapError(tap, 'names a bridge and a macvtap');
  if (parent !== null && address === null)
    throw invalidTapError(tap, 'is a macvtap, so its NIC needs mac=');
  if (parent === null && hasSetting(settings, 'mode'))
    throw invalidTapError(tap, 'has mode= without macvtap=');
  const unexpectedPortKey =
    bridge === null ? PORT_KEYS.find((key) => hasSetting(settings, key)) : undefined;
  if (unexpectedPortKey !== undefined)
    throw invalidTapError(tap, `has ${unexpectedPortKey}= without br=`);
  const checked = attachmentSchema.safeParse({
    ...unconnectedAttachment(id),
    isUp: isConnected,
    mtu: mtu === null ? null : Number(mtu),
    address,
    alias: hookLabel === null ? null : `${HOOK_ALIAS_PREFIX}${hookLabel}`,
    bridge: bridge === null ? null : bridgePortOf(tap, bridge),
    macvtap: parent === null ? null : { parent, mode: settings.get('mode') ?? 'bridge' },
    extras: hookLabel === null ? [] : [{ kind: 'label', value: hookLabel }],
  });
  if (checked.success) return checked.data;
  const path = checked.error.issues[0]?.path.slice(0, 2).join(' ');
  throw invalidTapError(tap, `has an invalid value for its ${path}`);
}

function bridgePortOf(tap: TapOption, bridge: string): BridgePort {
  const settings = tap.settings.withDottedKeys();
  const flags = BRIDGE_PORT_FLAGS.filter((key) => hasSetting(settings, key)).map((key) => {
    if (settings.isOn(key)) return [key, true] as const;
    if (/^(?:off|no|n|false)$/.test(settings.get(key) ?? '')) return [key, false] as const;
    throw invalidTapError(tap, `needs on or off for ${key}=`);
  });
  const accessVlans = hasSetting(settings, 'vlan') ? [Number(settings.get('vlan'))] : [];
  const trunk = hasSetting(settings, 'trunk') ? (settings.get('trunk') ?? '').split(':') : [];
  const vlans: readonly VlanRange[] = [
    ...trunk.map((range) => {
      const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(range) ?? [];
      return { first: Number(first), last: Number(last), isPvid: false, isUntagged: false };
    }),
    ...accessVlans.map((vlan) => ({ first: vlan, last: vlan, isPvid: true, isUntagged: true })),
  ];
  return {
    ...defaultBridgePort(bridge),
    isUp: true,
    settings: Object.fromEntries(flags),
    ...(vlans.length > 0 ? { vlans } : {}),
  };
}

/** The MAC address of the NIC that uses this backend, if the command line gives one. */
function nicMacOf({ id, settings }: TapOption, options: readonly CommandOption[]): string | null {
  const nic = options
    .filter(({ name }) => name === 'device')
    .map(({ value }) => OptionSettings.read(value ?? '', 'driver'))
    .find((device) => device.get('netdev') === id);
  return (nic ?? settings).get('mac')?.toLowerCase().replaceAll('-', ':') ?? null;
}

function hasSetting(settings: OptionSettings, key: string): boolean {
  return settings.get(key) !== null || settings.isOn(key);
}

function invalidTapError({ option }: TapOption, problem: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `"-${option.name} ${option.value}" ${problem}`, {
    hint: 'Write -netdev bridge,id=ID,br=BRIDGE or -netdev tap,id=ID,macvtap=INTERFACE. For a tap that you connect yourself, add script=no. See docs/how-to/networks.md.',
  });
}
