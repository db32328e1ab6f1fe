/**
 * The schema of an agent's configuration. Every validation error names the allowed values. A key
 * that overrides a setting of the cluster has no default here.
 */

import { z } from 'zod';
import {
  GROUP_OPTIONS,
  HOST_LIMIT_OPTIONS,
  MODE_RULE_OPTIONS,
  NODE_OPTIONS,
} from '../actors/options/accept.ts';
import {
  FENCING_OPTIONS,
  NETWORK_OPTIONS,
  SHUTDOWN_OPTIONS,
} from '../actors/options/vm-settings.ts';
import { NODE_DEFAULTS } from '../api.ts';
import { DEFAULT_CIPHER } from '../ports/encryption.ts';
import { DEFAULT_GUARD_SOCKET } from '../ports/guard.ts';
import { DEFAULT_LIBVIRT_SOCKET, LIBVIRT_FEATURES } from '../ports/libvirt/daemon.ts';
import {
  DEFAULT_ALLOWED_DIRECTORIES,
  DEFAULT_DIRECT_UNDER_KVM,
  DEFAULT_NETWORK,
} from '../ports/vmm/host.ts';
import { subnetSchema } from '../protocols/libvirt/allow/subnets.ts';
import { address, byteAmount, flag, keyword, nodeId, path } from '../util/input/schemas.ts';
import { connectionSchema } from './config-connection.ts';
import { WEB_UI_ACTIONS } from './web-ui/permissions.ts';

export type AgentConfig = z.output<typeof agentConfigSchema>;

const LOG_LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal'] as const;
const LOG_FORMATS = ['auto', 'text', 'json'] as const;

export type LogFormat = (typeof LOG_FORMATS)[number];

const { maxBandwidth: rate } = NODE_OPTIONS;

/** YAML reads `rack: 1` as a number, and `ssd: true` as a boolean. */
const scalarAsText = (value: unknown): unknown =>
  Number.isInteger(value) || typeof value === 'boolean' ? String(value) : value;
const labelSchema = z
  .string()
  .regex(/^[\w.-]{1,100}$/, 'letters, digits, ".", "_" and "-", at most 100');

const absolutePath = z.string().regex(/^\//, 'an absolute path');

const httpUrl = z
  .string('an http or https URL without user and password, such as http://127.0.0.1:4318')
  .refine((text) => {
    if (!URL.canParse(text)) return false;
    const { protocol, username, password } = new URL(text);
    return /^https?:$/.test(protocol) && username + password === '';
  });

const usersOrGroupsSchema = z.array(z.union([z.string(), z.number()]).transform(String)).max(1000);

const cacheBytesSchema = byteAmount('a size from 1MiB to 16TiB, such as 4GiB', {
  min: 2 ** 20,
  max: 2 ** 44,
});

const modeRulesSchema = z
  .strictObject({
    nearMs: MODE_RULE_OPTIONS.nearMs.default(10),
    farMs: MODE_RULE_OPTIONS.farMs.default(50),
    wideBytesPerSec: MODE_RULE_OPTIONS.wideBytesPerSec.default(125_000_000),
    hysteresis: MODE_RULE_OPTIONS.hysteresis.default(0.2),
    confidence: MODE_RULE_OPTIONS.confidence.default(0.7),
    samples: MODE_RULE_OPTIONS.samples.default(10),
    minStayMs: MODE_RULE_OPTIONS.minStayMs.default(60_000),
    coolDownMs: MODE_RULE_OPTIONS.coolDownMs.default(30_000),
    maxPerMinute: MODE_RULE_OPTIONS.maxPerMinute.default(2),
  })
  .refine((rules) => rules.nearMs <= rules.farMs, {
    path: ['farMs'],
    message: 'at least link.modeRules.nearMs',
  });

export const agentConfigSchema = z.strictObject({
  id: nodeId,
  listen: address,
  bulkPort: NODE_OPTIONS.bulkPort.default(0),
  advertise: NODE_OPTIONS.advertise.optional(),
  advertiseBulkPort: NODE_OPTIONS.advertiseBulkPort.optional(),
  peers: z
    .array(
      z.strictObject({
        id: nodeId,
        address: address,
        /** When absent, `link.encryption` decides. */
        trustedNetwork: flag.optional(),
      }),
    )
    .max(1000)
    .default([]),
  group: z
    .strictObject({
      /** An empty list means this host and all its peers. */
      voters: z.array(nodeId).max(255).default([]),
      join: z.boolean().default(false),
      electionMs: GROUP_OPTIONS.electionMs.default(NODE_DEFAULTS.electionMs),
      consensus: GROUP_OPTIONS.consensus.default('raft'),
      trust: GROUP_OPTIONS.trust.default('all'),
      quarantineAt: GROUP_OPTIONS.quarantineAt.default(0),
    })
    .prefault({}),
  dataDir: path,
  labels: z.record(labelSchema, z.preprocess(scalarAsText, labelSchema)).default({}),
  memoryOvercommit: NODE_OPTIONS.memoryOvercommit.default(1),
  placement: z
    .strictObject({
      memoryBytes: HOST_LIMIT_OPTIONS.memoryBytes.default(0),
      cpus: HOST_LIMIT_OPTIONS.cpus.default(0),
      uplinkBytesPerSec: HOST_LIMIT_OPTIONS.uplinkBytesPerSec.default(0),
      reserve: HOST_LIMIT_OPTIONS.reserve.default(false),
    })
    .prefault({}),
  fencing: z
    .strictObject({
      command: FENCING_OPTIONS.command.default([]),
      afterMs: FENCING_OPTIONS.afterMs.exactOptional(),
      timeoutMs: FENCING_OPTIONS.timeoutMs.exactOptional(),
      shutdownMs: FENCING_OPTIONS.shutdownMs.exactOptional(),
      hosts: FENCING_OPTIONS.hosts.default({}),
      monitorMs: FENCING_OPTIONS.monitorMs.exactOptional(),
    })
    .prefault({}),
  shutdown: z
    .strictObject({
      vms: SHUTDOWN_OPTIONS.vms.exactOptional(),
      timeoutMs: SHUTDOWN_OPTIONS.timeoutMs.exactOptional(),
    })
    .prefault({}),
  network: z
    .strictObject({
      allow: NETWORK_OPTIONS.allow.default([...DEFAULT_NETWORK.allow]),
      hook: NETWORK_OPTIONS.hook.default([...DEFAULT_NETWORK.hook]),
    })
    .prefault({}),
  identity: connectionSchema.shape.identity,
  admin: connectionSchema.shape.admin,
  metrics: z
    .strictObject({
      listen: address.default({ host: '127.0.0.1', port: 7003 }),
      /** The host names, besides the address itself, that scrapers and browsers may use. */
      hosts: z
        .array(z.string().regex(/^[\w.-]+$/, 'a host name, such as a.example'))
        .max(100)
        .default([]),
    })
    .prefault({}),
  page: z.strictObject({ actions: z.array(keyword(WEB_UI_ACTIONS)).default([]) }).prefault({}),
  traces: z.strictObject({ endpoint: httpUrl.optional() }).prefault({}),
  flagsFile: path.optional(),
  guardSocket: absolutePath.default(DEFAULT_GUARD_SOCKET),
  link: z
    .strictObject({
      mode: NODE_OPTIONS.linkMode.default(NODE_DEFAULTS.linkMode),
      modeRules: modeRulesSchema.prefault({}),
      streams: NODE_OPTIONS.streams.default(NODE_DEFAULTS.streams),
      threads: NODE_OPTIONS.threads.default('auto'),
      chunkBytes: NODE_OPTIONS.chunkBytes.default(NODE_DEFAULTS.chunkBytes),
      windowBytes: NODE_OPTIONS.windowBytes.default(NODE_DEFAULTS.windowBytes),
      encryption: NODE_OPTIONS.encryption.default('on'),
      cipher: NODE_OPTIONS.cipher.default(DEFAULT_CIPHER),
      congestionControl: NODE_OPTIONS.congestionControl.default('auto'),
      transport: NODE_OPTIONS.transport.default('auto'),
      requireTransport: flag.default(false),
      maxBandwidth: rate.default(0),
    })
    .refine((link) => !link.requireTransport || link.transport === 'rdma', {
      path: ['requireTransport'],
      message: 'false, unless link.transport is rdma',
    })
    .refine((link) => link.chunkBytes === 'auto' || link.windowBytes >= link.chunkBytes, {
      path: ['windowBytes'],
      message: 'at least link.chunkBytes',
    })
    .prefault({}),
  migrations: z
    .strictObject({
      concurrent: NODE_OPTIONS.maxConcurrentMigrations.exactOptional(),
      resumeGraceMs: NODE_OPTIONS.resumeGraceMs.exactOptional(),
      throttlePercentMax: NODE_OPTIONS.throttlePercentMax.exactOptional(),
      allowPostcopy: NODE_OPTIONS.allowPostcopy.exactOptional(),
      directUnderKvm: flag.default(DEFAULT_DIRECT_UNDER_KVM),
      diskReferences: flag.default(true),
      sharePages: flag.default(true),
      maxCpuPercent: NODE_OPTIONS.maxCpuPercent.default(0),
      maxBandwidth: NODE_OPTIONS.migrationBandwidth.exactOptional(),
      network: NODE_OPTIONS.migrationNetwork.exactOptional(),
    })
    .prefault({}),
  /**
   * The QEMU to run. `args` come before each VM's own arguments, and `env` overrides the agent's
   * environment.
   */
  qemu: z
    .strictObject({
      binary: path.default('qemu-system-x86_64'),
      args: z.array(z.string()).max(64).default([]),
      env: z.record(z.string(), z.string()).default({}),
      allow: z
        .strictObject({
          users: usersOrGroupsSchema.nullable().default(null),
          groups: usersOrGroupsSchema.nullable().default(null),
          directories: z
            .array(absolutePath)
            .max(100)
            .default([...DEFAULT_ALLOWED_DIRECTORIES]),
          paths: z.array(absolutePath).max(1000).nullable().default(null),
        })
        .prefault({}),
    })
    .prefault({}),
  /** The libvirtd whose domains this host manages. A host without libvirt needs no setting. */
  libvirt: z
    .strictObject({
      socket: path.default(DEFAULT_LIBVIRT_SOCKET),
      sharedRam: flag.nullable().default(null),
      /** What the XML of a domain from another host may name, besides libvirt's own directories. */
      allow: z
        .strictObject({
          paths: z.array(absolutePath).max(1000).default([]),
          servers: z.array(z.string().min(1)).max(100).default([]),
          subnets: z.array(subnetSchema).max(1000).default([]),
          trustedFiles: z.array(absolutePath).max(100).default([]),
          features: z.array(z.enum(LIBVIRT_FEATURES)).max(100).default([]),
          unchecked: z.array(z.string().min(1)).max(100).default([]),
        })
        .prefault({}),
    })
    .prefault({}),
  /**
   * An on-disk cache of page contents, so that peers need not send the same page to this host
   * again.
   */
  cache: z
    .strictObject({
      dir: path,
      maxBytes: cacheBytesSchema,
      secretFile: path,
    })
    .nullable()
    .default(null),
  log: z
    .strictObject({
      level: keyword(LOG_LEVELS).default('info'),
      format: keyword(LOG_FORMATS).default('auto'),
    })
    .prefault({}),
});
