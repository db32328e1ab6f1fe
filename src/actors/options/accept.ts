/**
 * Validates the options from embedders, operators and configuration files. Out-of-range values
 * would otherwise fail assertions later. Accepted values are normalised: numeric text becomes a
 * number, and a keyword gets its canonical case.
 */

import { z } from 'zod';
import {
  ELECTION_MS,
  type HostLimits,
  type IdentityFiles,
  type LinkModeRules,
  type MigrateOptions,
  type PeerAddress,
  type StartNodeOptions,
} from '../../api.ts';
import type { ContentCacheOptions } from '../../ports/content-cache.ts';
import { CIPHERS } from '../../ports/encryption.ts';
import type { Guarded } from '../../ports/lease.ts';
import type { LibvirtSettings } from '../../ports/libvirt/daemon.ts';
import { LINK_MODES } from '../../ports/link-mode.ts';
import type { QemuBinary } from '../../ports/vmm/host.ts';
import { SETTINGS } from '../../protocols/settings/table.ts';
import { DwcpError } from '../../util/errors.ts';
import { refuseUnknownOptions } from '../../util/input/options.ts';
import * as schemas from '../../util/input/schemas.ts';
import {
  bandwidth,
  byteAmount,
  dialledAddress,
  flag,
  guestName,
  host,
  integerInRange,
  keyword,
  nodeId,
  numberInRange,
  path,
  port,
} from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { GUARD_OPTIONS, refuseUndefinedGuard } from '../embedder/call-options.ts';
import { DOWNTIME_MS_MAX, MIGRATE_OPTIONS } from './migrate-options.ts';
import { FENCING_OPTIONS, NETWORK_OPTIONS, SHUTDOWN_OPTIONS } from './vm-settings.ts';

const KIB = 2 ** 10;
const MIB = 2 ** 20;
const DAY_MS = 86_400_000;

/** A schema for each option of `T`, so that none is forgotten. */
type Shape<T> = { readonly [K in keyof T]-?: z.ZodType<NonNullable<T[K]>> };

const autoKeyword = keyword(['auto']);

export const linkMode = keyword(['auto', ...LINK_MODES]);

export const MODE_RULE_OPTIONS: Shape<LinkModeRules> = {
  nearMs: numberInRange({ min: 0, max: 60_000 }),
  farMs: numberInRange({ min: 0, max: 60_000 }),
  wideBytesPerSec: bandwidth,
  hysteresis: numberInRange({ min: 0, max: 0.9 }),
  confidence: numberInRange({ min: 0.5, max: 1 }),
  samples: integerInRange({ min: 3, max: 100 }),
  minStayMs: integerInRange({ min: 0, max: DAY_MS }),
  coolDownMs: integerInRange({ min: 0, max: DAY_MS }),
  maxPerMinute: integerInRange({ min: 1, max: 60 }),
};

const IDENTITY_OPTIONS: Shape<IdentityFiles> = {
  certFile: path,
  keyFile: path,
  caFile: path,
  revokedFile: path,
  crlFile: path,
  renew: flag,
};

export const GROUP_OPTIONS = {
  electionMs: integerInRange(ELECTION_MS),
  consensus: keyword(['raft', 'pbft']),
  trust: keyword(['all', 'none']),
  quarantineAt: integerInRange({ min: 0, max: 1000 }),
};

export const HOST_LIMIT_OPTIONS: Shape<HostLimits> = {
  memoryBytes: byteAmount('0, or a size such as 240GiB', { min: 0, max: Number.MAX_SAFE_INTEGER }),
  cpus: integerInRange({ min: 0, max: 1_000_000 }),
  uplinkBytesPerSec: bandwidth,
  reserve: flag,
};

const PEER_OPTIONS: Shape<PeerAddress> = { id: nodeId, host, port, trustedNetwork: flag };

/** The node options that hold a single value. */
export const NODE_OPTIONS = {
  id: nodeId,
  bulkPort: port,
  advertise: dialledAddress,
  advertiseBulkPort: integerInRange({ min: 1, max: 65_535 }),
  dataDir: path,
  guardSocket: path,
  linkMode,
  streams: z.union([integerInRange({ min: 1, max: 512 }), autoKeyword]),
  threads: z.union([integerInRange({ min: 1, max: 64 }), autoKeyword]),
  congestionControl: keyword(['auto', 'cubic', 'reno', 'bbr']),
  chunkBytes: z.union([
    byteAmount('whole pages of 4KiB from 16KiB to 16MiB, such as 1MiB', {
      min: 16 * KIB,
      max: 16 * MIB,
      multipleOf: PAGE_BYTES,
    }),
    autoKeyword,
  ]),
  transport: keyword(['auto', 'tcp', 'rdma']),
  requireTransport: flag,
  windowBytes: byteAmount('a size from 1MiB to 4GiB, such as 32MiB', { min: MIB, max: 4096 * MIB }),
  maxConcurrentMigrations: SETTINGS['migrations.concurrent'].schema,
  resumeGraceMs: SETTINGS['migrations.resumeGraceMs'].schema,
  encryption: keyword(['on', 'off']),
  cipher: keyword(CIPHERS),
  maxBandwidth: bandwidth,
  throttlePercentMax: SETTINGS['migrations.throttlePercentMax'].schema,
  allowPostcopy: SETTINGS['migrations.allowPostcopy'].schema,
  migrationBandwidth: SETTINGS['migrations.maxBandwidth'].schema,
  migrationNetwork: SETTINGS['migrations.network'].schema,
  directUnderKvm: flag,
  memoryOvercommit: numberInRange({ min: 1, max: 100 }),
  diskReferences: flag,
  sharePages: flag,
  maxCpuPercent: integerInRange({ min: 0, max: 6400 }),
};

const nodeOptionsSchema = optionsSchema<StartNodeOptions>(
  {
    ...NODE_OPTIONS,
    listen: optionsSchema({ host, port }, ['host', 'port']),
    identity: optionsSchema(IDENTITY_OPTIONS, ['certFile', 'keyFile', 'caFile']),
    peers: z.array(optionsSchema(PEER_OPTIONS, ['id', 'host', 'port'])),
    group: optionsSchema({ ...GROUP_OPTIONS, voters: z.unknown(), join: z.unknown() }).nullable(),
    placement: optionsSchema(HOST_LIMIT_OPTIONS).nullable(),
    network: optionsSchema(NETWORK_OPTIONS).nullable(),
    fencing: optionsSchema(FENCING_OPTIONS).nullable(),
    shutdown: optionsSchema(SHUTDOWN_OPTIONS).nullable(),
    linkModeRules: optionsSchema(MODE_RULE_OPTIONS).nullable(),
    // These values are checked where they are used.
    qemu: namesSchema<QemuBinary>(['binary', 'args', 'env', 'allow']),
    libvirt: namesSchema<LibvirtSettings>(['socket', 'sharedRam', 'allow']),
    contentCache: namesSchema<ContentCacheOptions>(['dir', 'maxBytes', 'secretFile']),
    actors: z.unknown(),
    labels: z.unknown(),
    logger: z.unknown(),
    onFatal: z.unknown(),
  },
  ['id', 'dataDir', 'listen', 'identity', 'peers'],
);

/** Throws `ERR_DWCP_USAGE`, naming the option and its allowed values. */
export function validateNodeOptions(options: StartNodeOptions): StartNodeOptions {
  const accepted = validateInput(nodeOptionsSchema, 'the options', options);
  const seenIds = new Set([accepted.id]);
  for (const [index, { id }] of accepted.peers.entries()) {
    if (seenIds.has(id)) throw duplicateIdError(`peers.${index}`, id);
    seenIds.add(id);
  }
  return accepted;
}

const migrateShape = Object.fromEntries(
  Object.entries(MIGRATE_OPTIONS).map(([key, { schema }]) => [key, schema(schemas)]),
) as Shape<MigrateOptions>;

const migrateOptionsSchema = optionsSchema<MigrateOptions & Guarded>(
  // `validateGuard` checks the lease, and does not copy it.
  { ...migrateShape, ifHeld: z.unknown() },
  ['to'],
);

/** Returns the caller's own lease, by which its term is known. */
export function validateGuard(options: Guarded): Guarded['ifHeld'] {
  refuseUndefinedGuard(options);
  validateInput(GUARD_OPTIONS.ifHeld, 'ifHeld', options.ifHeld);
  return options.ifHeld;
}

export function validateGuestName(name: string): string {
  return validateInput(guestName, 'the name of a VM', name);
}

/** Bytes per second; 0 is unlimited. */
export function validateBandwidth(bytesPerSec: number): number {
  return validateInput(bandwidth, 'maxBandwidth', bytesPerSec);
}

/** Returns the normalised options of a migration. Throws `ERR_DWCP_USAGE` for an invalid option. */
export function validateMigrateOptions(
  options: MigrateOptions & Guarded,
): MigrateOptions & Guarded {
  const accepted = validateInput(migrateOptionsSchema, 'the options', options);
  validateGuard(options);
  const { maxDowntimeMs: min = 0, maxDowntimeCeilingMs: ceiling = min } = accepted;
  validateInput(integerInRange({ min, max: DOWNTIME_MS_MAX }), 'maxDowntimeCeilingMs', ceiling);
  if (accepted.hold !== true && accepted.cutoverAt === undefined) return accepted;
  // As the host's default, post-copy is simply skipped.
  if (accepted.allowPostcopy !== true) return { ...accepted, hold: true, allowPostcopy: false };
  const what =
    "a migration that allows post-copy cannot be held: post-copy needs QEMU's own stream";
  throw new DwcpError('ERR_DWCP_USAGE', what, { hint: 'Omit --allow-postcopy.' });
}

/** Drops what a request carries beside the options, such as its lease. */
export function pickKnownMigrateOptions(options: MigrateOptions): MigrateOptions {
  const known = Object.entries(options).filter(([name]) => Object.hasOwn(MIGRATE_OPTIONS, name));
  return { ...Object.fromEntries(known), to: options.to };
}

/** Checks the options in `shape`, and refuses any other. An undefined one counts as absent. */
function optionsSchema<T>(
  shape: { readonly [K in keyof T]-?: z.ZodType },
  requiredKeys: readonly string[] = [],
): z.ZodType<T> {
  const fields = Object.entries<z.ZodType>(shape).map(([key, schema]) => [
    key,
    requiredKeys.includes(key) ? schema : schema.optional(),
  ]);
  return z.preprocess(
    (input) => {
      if (typeof input === 'object') refuseUnknownOptions(input, Object.keys(shape));
      return input;
    },
    z.object(Object.fromEntries(fields), 'an object'),
  ) as z.ZodType<T>;
}

/** Checks only the names of the options. */
function namesSchema<T>(names: readonly (keyof T & string)[]): z.ZodType {
  return z.custom((input) => {
    refuseUnknownOptions(input, names);
    return true;
  });
}

function duplicateIdError(optionPath: string, id: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `${optionPath}.id: "${id}" is named twice`, {
    hint: 'Give every node its own id, and do not list this node among its peers.',
  });
}
