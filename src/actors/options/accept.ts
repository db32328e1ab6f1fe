/**
 * Validates the options from embedders, operators and configuration files. Out-of-range values
 * would otherwise fail assertions later. Accepted values are normalised: numeric text becomes a
 * number, and a keyword gets its canonical case.
 */
import {
  ELECTION_MS,
  type HostLimits,
  type IdentityFiles,
  type LinkModeRules,
  type MigrateOptions,
  type PeerAddress,
  type StartNodeOptions,
} from '../../api.ts';
import { NETWORK_VALIDATORS } from '../../hypervisors/qemu/network/settings-validators.ts';
import { CIPHERS } from '../../ports/encryption.ts';
import { DISK_POLICIES } from '../../ports/guest-description.ts';
import { LINK_MODES, type LinkMode } from '../../ports/link-mode.ts';
import { TRANSFER_PROFILES } from '../../ports/transfer-profile.ts';
import { RESUME_GRACE_MS_MAX } from '../../protocols/migration/types.ts';
import { DwcpError } from '../../util/errors.ts';
import { type Address, host, port } from '../../util/input/address.ts';
import { diskChoices } from '../../util/input/disk-choices.ts';
import { guestName, nodeId, path } from '../../util/input/name.ts';
import {
  byteAmount,
  either,
  flag,
  integerInRange,
  keyword,
  numberInRange,
} from '../../util/input/number.ts';
import { list, record, type Validator, validateInput } from '../../util/input/validator.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { FENCING_VALIDATORS, SHUTDOWN_VALIDATORS } from './vm-settings.ts';

const KIB = 2 ** 10;
const MIB = 2 ** 20;
const DOWNTIME_MS_MAX = 3_600_000;
const DAY_MS = 86_400_000;
/** The latest time that a `Date` can hold. */
const DATE_MS_MAX = 8.64e15;

type Validators<T> = { readonly [K in keyof T]-?: Validator<NonNullable<T[K]>> };

const autoKeyword = keyword(['auto']);
const bandwidthValidator = byteAmount('a number of 0 or more, or a rate such as 100MiB/s', {
  min: 0,
  max: Number.MAX_SAFE_INTEGER,
});

export const linkMode: Validator<LinkMode | 'auto'> = keyword(['auto', ...LINK_MODES]);

export const MODE_RULE_VALIDATORS: Validators<LinkModeRules> = {
  nearMs: numberInRange({ min: 0, max: 60_000 }),
  farMs: numberInRange({ min: 0, max: 60_000 }),
  wideBytesPerSec: bandwidthValidator,
  hysteresis: numberInRange({ min: 0, max: 0.9 }),
  confidence: numberInRange({ min: 0.5, max: 1 }),
  samples: integerInRange({ min: 3, max: 100 }),
  minStayMs: integerInRange({ min: 0, max: DAY_MS }),
  coolDownMs: integerInRange({ min: 0, max: DAY_MS }),
  maxPerMinute: integerInRange({ min: 1, max: 60 }),
};

const IDENTITY_VALIDATORS: Validators<IdentityFiles> = {
  certFile: path,
  keyFile: path,
  caFile: path,
  revokedFile: path,
  crlFile: path,
  renew: flag,
};

export const GROUP_VALIDATORS: Validators<{
  electionMs: number;
  consensus: 'raft' | 'pbft';
  trust: 'all' | 'none';
  quarantineAt: number;
}> = {
  electionMs: integerInRange(ELECTION_MS),
  consensus: keyword(['raft', 'pbft']),
  trust: keyword(['all', 'none']),
  quarantineAt: integerInRange({ min: 0, max: 1000 }),
};

export const HOST_LIMIT_VALIDATORS: Validators<HostLimits> = {
  memoryBytes: byteAmount('0, or a size such as 240GiB', { min: 0, max: Number.MAX_SAFE_INTEGER }),
  cpus: integerInRange({ min: 0, max: 1_000_000 }),
  uplinkBytesPerSec: bandwidthValidator,
  reserve: flag,
};

const MIGRATE_VALIDATORS: Validators<MigrateOptions> = {
  to: nodeId,
  maxDowntimeMs: integerInRange({ min: 0, max: DOWNTIME_MS_MAX }),
  maxDowntimeCeilingMs: integerInRange({ min: 0, max: DOWNTIME_MS_MAX }),
  throttlePercentMax: integerInRange({ min: 0, max: 99 }),
  allowPostcopy: flag,
  maxBandwidth: bandwidthValidator,
  verify: keyword(['after', 'strict', 'off']),
  profile: keyword(TRANSFER_PROFILES),
  disks: keyword(DISK_POLICIES),
  diskChoices,
  overwriteDisks: flag,
  hold: flag,
  cutoverAt: integerInRange({ min: 1, max: DATE_MS_MAX }),
  holdIntervalMs: integerInRange({ min: 10, max: 600_000 }),
  sharedRam: flag,
  ignoreRules: flag,
};

const LISTEN_VALIDATORS: Validators<Address> = { host, port };

const PEER_VALIDATORS: Validators<PeerAddress> = { id: nodeId, host, port, trustedNetwork: flag };

/** The options that hold a single value. */
type ScalarOptions = Omit<StartNodeOptions, (typeof COMPOUND_OPTIONS)[number]>;

export const NODE_VALIDATORS: Validators<ScalarOptions> = {
  id: nodeId,
  bulkPort: port,
  dataDir: path,
  linkMode,
  streams: either(integerInRange({ min: 1, max: 512 }), autoKeyword),
  threads: either(integerInRange({ min: 1, max: 64 }), autoKeyword),
  congestionControl: keyword(['auto', 'cubic', 'reno', 'bbr']),
  chunkBytes: either(
    byteAmount('whole pages of 4KiB from 16KiB to 16MiB, such as 1MiB', {
      min: 16 * KIB,
      max: 16 * MIB,
      multipleOf: PAGE_BYTES,
    }),
    autoKeyword,
  ),
  transport: keyword(['auto', 'tcp', 'rdma']),
  requireTransport: flag,
  windowBytes: byteAmount('a size from 1MiB to 4GiB, such as 32MiB', { min: MIB, max: 4096 * MIB }),
  maxConcurrentMigrations: integerInRange({ min: 1, max: 64 }),
  resumeGraceMs: integerInRange({ min: 0, max: RESUME_GRACE_MS_MAX }),
  encryption: keyword(['on', 'off']),
  cipher: keyword(CIPHERS),
  maxBandwidth: bandwidthValidator,
  allowPostcopy: flag,
  migrationBandwidth: bandwidthValidator,
  directUnderKvm: flag,
  memoryOvercommit: numberInRange({ min: 1, max: 100 }),
  diskReferences: flag,
  maxCpuPercent: integerInRange({ min: 0, max: 6400 }),
};

/** The node options that are not a single scalar value, such as lists and objects. */
const COMPOUND_OPTIONS = [
  'listen',
  'peers',
  'identity',
  'group',
  'linkModeRules',
  'qemu',
  'libvirt',
  'contentCache',
  'actors',
  'labels',
  'placement',
  'fencing',
  'shutdown',
  'network',
  'logger',
  'onFatal',
] as const;

/** Throws `ERR_DWCP_USAGE`, naming the option and its allowed values. */
export function validateNodeOptions(options: StartNodeOptions): StartNodeOptions {
  refuseWrongCaseKeys(options, COMPOUND_OPTIONS);
  const scalarOptions = validateFields<ScalarOptions>('', options, NODE_VALIDATORS, [
    'id',
    'dataDir',
  ]);
  const { listen, identity, peers, group, linkModeRules, placement, fencing } = options;
  const requiredFileKeys = ['certFile', 'keyFile', 'caFile'] as const;
  return {
    ...options,
    ...scalarOptions,
    listen: validateFields('listen', listen, LISTEN_VALIDATORS, ['host', 'port']),
    identity: validateFields('identity', identity, IDENTITY_VALIDATORS, requiredFileKeys),
    peers: validatePeers(peers, scalarOptions.id),
    ...(group && { group: { ...group, ...validateFields('group', group, GROUP_VALIDATORS) } }),
    ...(placement && { placement: validateFields('placement', placement, HOST_LIMIT_VALIDATORS) }),
    ...(options.network && {
      network: validateFields('network', options.network, NETWORK_VALIDATORS),
    }),
    ...(fencing && { fencing: validateFields('fencing', fencing, FENCING_VALIDATORS) }),
    ...(options.shutdown && {
      shutdown: validateFields('shutdown', options.shutdown, SHUTDOWN_VALIDATORS),
    }),
    ...(linkModeRules && {
      linkModeRules: validateFields('linkModeRules', linkModeRules, MODE_RULE_VALIDATORS),
    }),
  };
}

function validatePeers(peers: unknown, id: string): readonly PeerAddress[] {
  const seenIds = new Set([id]);
  return validateInput(list, 'peers', peers).map((input, index) => {
    const peer = validateFields(`peers.${index}`, input, PEER_VALIDATORS, ['id', 'host', 'port']);
    if (seenIds.has(peer.id)) throw duplicateIdError(`peers.${index}`, peer.id);
    seenIds.add(peer.id);
    return peer;
  });
}

export function validateGuestName(name: string): string {
  return validateInput(guestName, 'the name of a VM', name);
}

/** Bytes per second; 0 is unlimited. */
export function validateBandwidth(bytesPerSec: number): number {
  return validateInput(bandwidthValidator, 'maxBandwidth', bytesPerSec);
}

/** Returns the normalised options of a migration. Throws `ERR_DWCP_USAGE` for an invalid option. */
export function validateMigrateOptions(options: MigrateOptions): MigrateOptions {
  const accepted = validateFields('', options, MIGRATE_VALIDATORS, ['to']);
  const { maxDowntimeMs: min = 0, maxDowntimeCeilingMs: ceiling = min } = accepted;
  validateInput(integerInRange({ min, max: DOWNTIME_MS_MAX }), 'maxDowntimeCeilingMs', ceiling);
  if (accepted.hold !== true && accepted.cutoverAt === undefined) return accepted;
  // As the host's default, post-copy is simply skipped.
  if (accepted.allowPostcopy !== true) return { ...accepted, hold: true, allowPostcopy: false };
  const what =
    "a migration that allows post-copy cannot be held: post-copy needs QEMU's own stream";
  throw new DwcpError('ERR_DWCP_USAGE', what, { hint: 'Omit --allow-postcopy.' });
}

/** Drops the properties that are not options. A caller's own may be secret, or not fit into JSON. */
export function pickKnownMigrateOptions(options: MigrateOptions): MigrateOptions {
  const known = Object.entries(options).filter(([name]) => Object.hasOwn(MIGRATE_VALIDATORS, name));
  return { ...Object.fromEntries(known), to: options.to };
}

/**
 * Validates each option that has an entry in `validators`, and passes the others through. An undefined
 * option counts as absent.
 */
function validateFields<T extends object>(
  optionPath: string,
  input: unknown,
  validators: Validators<T>,
  requiredKeys: readonly (keyof T)[] = [],
): T {
  const accepted: Record<string, unknown> = {
    ...validateInput(record, optionPath || 'the options', input),
  };
  refuseWrongCaseKeys(accepted, Object.keys(validators));
  for (const [name, validator] of Object.entries<Validator<unknown>>(validators)) {
    const value = accepted[name];
    if (value === undefined && !requiredKeys.includes(name as keyof T)) continue;
    accepted[name] = validateInput(
      validator,
      optionPath === '' ? name : `${optionPath}.${name}`,
      value,
    );
  }
  return accepted as T;
}

/** Refuses an option name with the wrong case, which would otherwise be silently ignored. */
function refuseWrongCaseKeys(input: object, knownKeys: readonly string[]): void {
  for (const name of Object.keys(input)) {
    const intendedName = knownKeys.find((each) => each.toLowerCase() === name.toLowerCase());
    if (intendedName === undefined || intendedName === name) continue;
    const what = `there is no option "${name}"`;
    throw new DwcpError('ERR_DWCP_USAGE', what, {
      hint: `Option names are case-sensitive. Write ${intendedName}.`,
    });
  }
}

function duplicateIdError(optionPath: string, id: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `${optionPath}.id: "${id}" is named twice`, {
    hint: 'Give every node its own id, and do not list this node among its peers.',
  });
}
