/** Turns the node's options into those of its links. */
import { type LinkModeRules, NODE_DEFAULTS, type PeerAddress } from '../../api.ts';
import { DEFAULT_MODE_THRESHOLDS } from '../../protocols/link/mode-classifier.ts';
import { DEFAULT_MODE_CHANGE_LIMITS } from '../../protocols/link/mode-governor.ts';
import { encryptionPolicy } from '../link/encryption.ts';
import type { ModeRules, PeerOptions } from '../link/options.ts';
import type { spawnLinks } from '../link/spawn.ts';
import type { PeerAddressBook } from '../membership/peer-address-book.ts';
import type { SpawnNodeOptions } from './spawn-options.ts';

type LinksOptions = Parameters<typeof spawnLinks>[1];

export function linksOptions(
  options: SpawnNodeOptions,
  { control, bulk, random }: Pick<LinksOptions, 'control' | 'bulk' | 'random'>,
  peerAddressBook: PeerAddressBook,
): Omit<LinksOptions, 'report' | 'onListening'> {
  const { id, listen, log } = options;
  return {
    nodeId: id,
    control,
    bulk,
    random,
    log,
    peers: peerAddressBook.opened().map((peer) => peerOptionsFor(options, peer)),
    controlListen: listen,
    bulkListen: { host: listen.host, port: options.bulkPort ?? 0 },
    advertise: { ...options.advertise, bulkPort: options.advertiseBulkPort },
    streams: options.streams ?? NODE_DEFAULTS.streams,
    mode: options.linkMode ?? NODE_DEFAULTS.linkMode,
    modeRules: linkModeRulesWith(options.linkModeRules),
    congestionControl: options.congestionControl ?? 'auto',
    rdma: options.rdma ?? null,
    windowBytes: options.windowBytes ?? NODE_DEFAULTS.windowBytes,
    chunkBytes: options.chunkBytes ?? NODE_DEFAULTS.chunkBytes,
  };
}

export function peerOptionsFor(options: SpawnNodeOptions, peer: PeerAddress): PeerOptions {
  const { id, host, port } = peer;
  return { id, address: { host, port }, encryptionPolicy: encryptionPolicy(options, peer) };
}

function linkModeRulesWith(overrides: Partial<LinkModeRules> = {}): ModeRules {
  const { nearMs, farMs, ...rest } = overrides;
  return {
    ...DEFAULT_MODE_THRESHOLDS,
    ...DEFAULT_MODE_CHANGE_LIMITS,
    ...rest,
    ...(nearMs === undefined ? {} : { nearUs: nearMs * 1000 }),
    ...(farMs === undefined ? {} : { farUs: farMs * 1000 }),
  };
}
