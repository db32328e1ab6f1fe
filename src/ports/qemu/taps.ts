/** How a VM's tap is connected to its host's network. A source reads this from its kernel, and a definition states it. */

import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';

/** Where a setting is null, the host that creates the tap keeps its own default. */
export type TapAttachment = Parsed<typeof attachmentSchema>;

export type BridgePort = Parsed<typeof bridgePortSchema>;

export type Macvtap = NonNullable<TapAttachment['macvtap']>;

/** State on a tap that dwcp sees and cannot recreate, such as a route or an Open vSwitch port. */
export type UnsupportedTapState = TapAttachment['extras'][number];

export type LinkFlag = 'PROMISC' | 'ALLMULTI' | 'NOARP';
export const LINK_FLAGS: readonly LinkFlag[] = ['PROMISC', 'ALLMULTI', 'NOARP'];

/** The settings of a bridge port, as `ip -j -d link` names them. */
export const BRIDGE_PORT_FLAGS: readonly string[] = [
  ...['isolated', 'locked', 'mab', 'learning', 'hairpin', 'guard', 'root_block', 'fastleave'],
  ...['flood', 'mcast_flood', 'bcast_flood', 'mcast_to_unicast', 'proxy_arp', 'proxy_arp_wifi'],
  ...['neigh_suppress', 'neigh_vlan_suppress'],
];
export const NUMERIC_PORT_SETTINGS: readonly string[] = [
  ...['priority', 'cost', 'multicast_router', 'group_fwd_mask'],
];

/** Omits `passthru`, which would take the parent interface away from the destination. */
export const MACVTAP_MODES: readonly string[] = ['bridge', 'vepa', 'private'];

export const QUEUES_MAX = 256;
export const TAP_EXTRAS_MAX = 64;
export const TEXT_LENGTH_MAX = 255;
export const INTERFACE_NAME_PATTERN: RegExp = /^\w[\w.@+-]{0,14}$/;

const interfaceNameSchema = z.string().regex(INTERFACE_NAME_PATTERN);
const text = z
  .string()
  .max(TEXT_LENGTH_MAX)
  .regex(/^\P{Cc}*$/u);
const macSchema = z.string().regex(/^[0-9a-f]{2}(?::[0-9a-f]{2}){5}$/);
const mtuSchema = z.int().min(68).max(65_535).nullable();
const vlanIdSchema = z.int().min(1).max(4094);
const isPortSetting = ([key, value]: readonly [string, boolean | number]): boolean =>
  (typeof value === 'boolean' ? BRIDGE_PORT_FLAGS : NUMERIC_PORT_SETTINGS).includes(key);

const bridgePortSchema = z.object({
  name: interfaceNameSchema,
  /** The bridge is up, so the destination's must be too. */
  isUp: z.boolean(),
  /** The bridge's own MTU. */
  mtu: mtuSchema,
  /** The VLAN protocol that the bridge filters by, `off`, or null if either will do. */
  filtering: text.nullable(),
  /** Keyed by `BRIDGE_PORT_FLAGS` and `NUMERIC_PORT_SETTINGS`. */
  settings: z
    .record(z.string(), z.union([z.boolean(), z.int().min(0)]))
    .refine((settings) => Object.entries(settings).every(isPortSetting)),
  vlans: z
    .array(
      z
        .object({
          first: vlanIdSchema,
          last: vlanIdSchema,
          isPvid: z.boolean(),
          isUntagged: z.boolean(),
        })
        .refine(({ first, last }) => first <= last),
    )
    .max(4094)
    .nullable(),
  /** Entries of the bridge's forwarding database. A locked port passes no frame without one. */
  staticEntries: z
    .array(z.object({ mac: macSchema, vlan: vlanIdSchema.nullable(), isSticky: z.boolean() }))
    .max(8192),
});

export const attachmentSchema = z.object({
  /** The id of QEMU's network backend. */
  id: text,
  /** The interface's name. */
  name: interfaceNameSchema.nullable(),
  /** The tap outlives QEMU, as one from `ip tuntap add` does. */
  isPersistent: z.boolean(),
  queues: z.int().min(1).max(QUEUES_MAX).nullable(),
  isUp: z.boolean(),
  mtu: mtuSchema,
  /** The interface's own MAC address. Only a macvtap shares it with the VM's NIC. */
  address: macSchema.nullable(),
  txQueueLength: z.int().min(0).max(1_000_000).nullable(),
  flags: z.array(z.enum(LINK_FLAGS)).max(LINK_FLAGS.length),
  alias: text.nullable(),
  bridge: bridgePortSchema.nullable(),
  macvtap: z.object({ parent: interfaceNameSchema, mode: z.enum(MACVTAP_MODES) }).nullable(),
  extras: z.array(z.object({ kind: text, value: text })).max(TAP_EXTRAS_MAX),
});
