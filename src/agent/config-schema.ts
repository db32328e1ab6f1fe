/** The schema of an agent's configuration. Every validation error names the allowed values. */

import { z } from 'zod';
import {
  GROUP_VALIDATORS,
  HOST_LIMIT_VALIDATORS,
  MODE_RULE_VALIDATORS,
  NODE_VALIDATORS,
} from '../actors/options/accept.ts';
import { FENCING_VALIDATORS, SHUTDOWN_VALIDATORS } from '../actors/options/vm-settings.ts';
import { type HostLimits, type IdentityFiles, type LinkModeRules, NODE_DEFAULTS } from '../api.ts';
import { NETWORK_VALIDATORS } from '../hypervisors/qemu/network/settings-validators.ts';
import type { ContentCacheOptions } from '../ports/content-cache.ts';
import { type Cipher, DEFAULT_CIPHER } from '../ports/encryption.ts';
import {
  DEFAULT_LIBVIRT_SOCKET,
  LIBVIRT_FEATURES,
  type LibvirtSettings,
} from '../ports/libvirt/daemon.ts';
import type { LinkMode } from '../ports/link-mode.ts';
import { DEFAULT_SHUTDOWN, type ShutdownSettings } from '../ports/shutdown.ts';
import type { CongestionControl, HostPort } from '../ports/transport.ts';
import {
  DEFAULT_ALLOWED_DIRECTORIES,
  DEFAULT_DIRECT_UNDER_KVM,
  DEFAULT_NETWORK,
  type NetworkSettings,
  type QemuBinary,
} from '../ports/vmm/host.ts';
import { type Fencing, NO_FENCING } from '../ports/vms.ts';
import { address } from '../util/input/address.ts';
import { nodeId, path } from '../util/input/name.ts';
import { byteAmount, flag, keyword } from '../util/input/number.ts';
import { httpUrl } from '../util/input/url.ts';
import type { Validator } from '../util/input/validator.ts';
import { WEB_UI_ACTIONS, type WebUiAction } from './web-ui/actions.ts';

export interface AgentConfig {
  readonly id: string;
  readonly listen: HostPort;
  readonly bulkPort: number;
  readonly peers: readonly PeerConfig[];
  /** An empty `voters` list means this host and all its peers. */
  readonly group: {
    readonly voters: readonly string[];
    readonly join: boolean;
    readonly electionMs: number;
    readonly consensus?: 'raft' | 'pbft';
    readonly trust?: 'all' | 'none';
    readonly quarantineAt?: number;
  };
  readonly dataDir: string;
  /** Labels that VMs may require of their host. */
  readonly labels: Readonly<Record<string, string>>;
  readonly placement?: HostLimits;
  readonly memoryOvercommit?: number;
  readonly fencing?: Fencing;
  readonly shutdown?: ShutdownSettings;
  readonly network?: NetworkSettings;
  readonly identity: IdentityFiles;
  readonly admin: { readonly listen: HostPort; readonly operators: readonly string[] };
  /**
   * `hosts` lists the host names, besides the address itself, that scrapers and browsers may use.
   */
  readonly metrics: { readonly listen: HostPort; readonly hosts: readonly string[] };
  readonly page?: { readonly actions: readonly WebUiAction[] };
  readonly traces?: { readonly endpoint?: string | undefined };
  /** Rules for feature flags, read again when the file changes. */
  readonly flagsFile?: string | undefined;
  readonly link: LinkConfig;
  readonly migrations: MigrationsConfig;
  readonly qemu: QemuBinary;
  readonly libvirt?: LibvirtSettings;
  /** The page content cache, or null to run without one. */
  readonly cache: ContentCacheOptions | null;
  readonly log: { readonly level: LogLevel; readonly format?: LogFormat };
}

export interface PeerConfig {
  readonly id: string;
  readonly address: HostPort;
  /** Whether the network to this peer is trusted; when absent, `link.encryption` decides. */
  readonly trustedNetwork?: boolean | undefined;
}

export interface LinkConfig {
  /** The mode of every link that was not pinned with `dwcp mode`. */
  readonly mode: LinkMode | 'auto';
  readonly modeRules: LinkModeRules;
  /** Whether VM memory is encrypted on links to peers that do not set `trustedNetwork`. */
  readonly encryption: 'on' | 'off';
  readonly cipher: Cipher;
  readonly streams: number | 'auto';
  readonly threads: number | 'auto';
  readonly chunkBytes: number | 'auto';
  readonly windowBytes: number;
  readonly congestionControl: CongestionControl | 'auto';
  /** The transport for memory; `auto` takes RDMA where both hosts have it. */
  readonly transport: 'auto' | 'tcp' | 'rdma';
  /** With `rdma`: refuse instead of falling back to TCP. */
  readonly requireTransport: boolean;
  /** Bytes per second per peer; 0 is unlimited. */
  readonly maxBandwidth: number;
}

export interface MigrationsConfig {
  readonly concurrent: number;
  /** How long an outgoing migration waits for a broken link while its VM is still running. */
  readonly resumeGraceMs: number;
  /**
   * Allows post-copy for QEMU VMs that do not converge. Losing either host during post-copy loses
   * the VM.
   */
  readonly allowPostcopy: boolean;
  readonly directUnderKvm: boolean;
  readonly diskReferences: boolean;
  /** The CPU limit for sending migrations, in percent of one core; 0 is unlimited. */
  readonly maxCpuPercent: number;
  /** The limit in bytes per second for a migration that sets none; 0 is unlimited. */
  readonly maxBandwidth: number;
}

const LOG_LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal'] as const;
const LOG_FORMATS = ['auto', 'text', 'json'] as const;

export type LogLevel = (typeof LOG_LEVELS)[number];
export type LogFormat = (typeof LOG_FORMATS)[number];

const { maxBandwidth: rate } = NODE_VALIDATORS;

/** YAML reads `rack: 1` as a number, and `ssd: true` as a boolean. */
const scalarAsText = (value: unknown): unknown =>
  Number.isInteger(value) || typeof value === 'boolean' ? String(value) : value;
const labelSchema = z
  .string()
  .regex(/^[\w.-]{1,100}$/, 'letters, digits, ".", "_" and "-", at most 100');

const usersOrGroupsSchema = z.array(z.union([z.string(), z.number()]).transform(String)).max(1000);

const cacheBytesSchema = byteAmount('a size from 1MiB to 16TiB, such as 4GiB', {
  min: 2 ** 20,
  max: 2 ** 44,
});

const modeRulesSchema = z
  .strictObject({
    nearMs: schemaFromValidator(MODE_RULE_VALIDATORS.nearMs).default(10),
    farMs: schemaFromValidator(MODE_RULE_VALIDATORS.farMs).default(50),
    wideBytesPerSec: schemaFromValidator(MODE_RULE_VALIDATORS.wideBytesPerSec).default(125_000_000),
    hysteresis: schemaFromValidator(MODE_RULE_VALIDATORS.hysteresis).default(0.2),
    confidence: schemaFromValidator(MODE_RULE_VALIDATORS.confidence).default(0.7),
    samples: schemaFromValidator(MODE_RULE_VALIDATORS.samples).default(10),
    minStayMs: schemaFromValidator(MODE_RULE_VALIDATORS.minStayMs).default(60_000),
    coolDownMs: schemaFromValidator(MODE_RULE_VALIDATORS.coolDownMs).default(30_000),
    maxPerMinute: schemaFromValidator(MODE_RULE_VALIDATORS.maxPerMinute).default(2),
  })
  .refine((rules) => rules.nearMs <= rules.farMs, {
    path: ['farMs'],
    message: 'at least link.modeRules.nearMs',
  });

export const agentConfigSchema: z.ZodType<AgentConfig> = z.strictObject({
  id: schemaFromValidator(nodeId),
  listen: schemaFromValidator(address),
  bulkPort: schemaFromValidator(NODE_VALIDATORS.bulkPort).default(0),
  peers: z
    .array(
      z.strictObject({
        id: schemaFromValidator(nodeId),
        address: schemaFromValidator(address),
        trustedNetwork: schemaFromValidator(flag).optional(),
      }),
    )
    .max(1000)
    .default([]),
  group: z
    .strictObject({
      voters: z.array(schemaFromValidator(nodeId)).max(255).default([]),
      join: z.boolean().default(false),
      electionMs: schemaFromValidator(GROUP_VALIDATORS.electionMs).default(
        NODE_DEFAULTS.electionMs,
      ),
      consensus: schemaFromValidator(GROUP_VALIDATORS.consensus).default('raft'),
      trust: schemaFromValidator(GROUP_VALIDATORS.trust).default('all'),
      quarantineAt: schemaFromValidator(GROUP_VALIDATORS.quarantineAt).default(0),
    })
    .prefault({}),
  dataDir: schemaFromValidator(path),
  labels: z.record(labelSchema, z.preprocess(scalarAsText, labelSchema)).default({}),
  memoryOvercommit: schemaFromValidator(NODE_VALIDATORS.memoryOvercommit).default(1),
  placement: z
    .strictObject({
      memoryBytes: schemaFromValidator(HOST_LIMIT_VALIDATORS.memoryBytes).default(0),
      cpus: schemaFromValidator(HOST_LIMIT_VALIDATORS.cpus).default(0),
      uplinkBytesPerSec: schemaFromValidator(HOST_LIMIT_VALIDATORS.uplinkBytesPerSec).default(0),
      reserve: schemaFromValidator(HOST_LIMIT_VALIDATORS.reserve).default(false),
    })
    .prefault({}),
  fencing: z
    .strictObject({
      command: schemaFromValidator(FENCING_VALIDATORS.command).default([]),
      afterMs: schemaFromValidator(FENCING_VALIDATORS.afterMs).default(NO_FENCING.afterMs),
      timeoutMs: schemaFromValidator(FENCING_VALIDATORS.timeoutMs).default(NO_FENCING.timeoutMs),
      shutdownMs: schemaFromValidator(FENCING_VALIDATORS.shutdownMs).default(NO_FENCING.shutdownMs),
      hosts: schemaFromValidator(FENCING_VALIDATORS.hosts).default({}),
      monitorMs: schemaFromValidator(FENCING_VALIDATORS.monitorMs).default(NO_FENCING.monitorMs),
    })
    .prefault({}),
  shutdown: z
    .strictObject({
      vms: schemaFromValidator(SHUTDOWN_VALIDATORS.vms).default(DEFAULT_SHUTDOWN.vms),
      timeoutMs: schemaFromValidator(SHUTDOWN_VALIDATORS.timeoutMs).default(
        DEFAULT_SHUTDOWN.timeoutMs,
      ),
    })
    .prefault({}),
  network: z
    .strictObject({
      allow: schemaFromValidator(NETWORK_VALIDATORS.allow).default(DEFAULT_NETWORK.allow),
      hook: schemaFromValidator(NETWORK_VALIDATORS.hook).default(DEFAULT_NETWORK.hook),
    })
    .prefault({}),
  identity: z.strictObject({
    certFile: schemaFromValidator(path),
    keyFile: schemaFromValidator(path),
    caFile: schemaFromValidator(path),
    /**
     * Lists peers to refuse even though our CA signed their certificates. SIGHUP reloads all
     * identity files.
     */
    revokedFile: schemaFromValidator(path).optional(),
    /**
     * The CA's certificate revocation list (CRL). The agent also reloads it whenever it changes.
     */
    crlFile: schemaFromValidator(path).optional(),
    renew: schemaFromValidator(flag).optional(),
  }),
  admin: z
    .strictObject({
      listen: schemaFromValidator(address).default({ host: '127.0.0.1', port: 7002 }),
      /** Certificate names that may administer this agent, besides its own. */
      operators: z.array(schemaFromValidator(nodeId)).max(100).default([]),
    })
    .prefault({}),
  metrics: z
    .strictObject({
      listen: schemaFromValidator(address).default({ host: '127.0.0.1', port: 7003 }),
      hosts: z
        .array(z.string().regex(/^[\w.-]+$/, 'a host name, such as a.example'))
        .max(100)
        .default([]),
    })
    .prefault({}),
  page: z
    .strictObject({ actions: z.array(schemaFromValidator(keyword(WEB_UI_ACTIONS))).default([]) })
    .prefault({}),
  traces: z.strictObject({ endpoint: schemaFromValidator(httpUrl).optional() }).prefault({}),
  flagsFile: schemaFromValidator(path).optional(),
  link: z
    .strictObject({
      mode: schemaFromValidator(NODE_VALIDATORS.linkMode).default(NODE_DEFAULTS.linkMode),
      modeRules: modeRulesSchema.prefault({}),
      streams: schemaFromValidator(NODE_VALIDATORS.streams).default(NODE_DEFAULTS.streams),
      threads: schemaFromValidator(NODE_VALIDATORS.threads).default('auto'),
      chunkBytes: schemaFromValidator(NODE_VALIDATORS.chunkBytes).default(NODE_DEFAULTS.chunkBytes),
      windowBytes: schemaFromValidator(NODE_VALIDATORS.windowBytes).default(
        NODE_DEFAULTS.windowBytes,
      ),
      encryption: schemaFromValidator(NODE_VALIDATORS.encryption).default('on'),
      cipher: schemaFromValidator(NODE_VALIDATORS.cipher).default(DEFAULT_CIPHER),
      congestionControl: schemaFromValidator(NODE_VALIDATORS.congestionControl).default('auto'),
      transport: schemaFromValidator(NODE_VALIDATORS.transport).default('auto'),
      requireTransport: schemaFromValidator(flag).default(false),
      maxBandwidth: schemaFromValidator(rate).default(0),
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
      concurrent: schemaFromValidator(NODE_VALIDATORS.maxConcurrentMigrations).default(
        NODE_DEFAULTS.maxConcurrentMigrations,
      ),
      resumeGraceMs: schemaFromValidator(NODE_VALIDATORS.resumeGraceMs).default(
        NODE_DEFAULTS.resumeGraceMs,
      ),
      allowPostcopy: schemaFromValidator(flag).default(false),
      directUnderKvm: schemaFromValidator(flag).default(DEFAULT_DIRECT_UNDER_KVM),
      diskReferences: schemaFromValidator(flag).default(true),
      maxCpuPercent: schemaFromValidator(NODE_VALIDATORS.maxCpuPercent).default(0),
      maxBandwidth: schemaFromValidator(rate).default(0),
    })
    .prefault({}),
  /**
   * The QEMU to run. `args` come before each VM's own arguments, and `env` overrides the agent's
   * environment.
   */
  qemu: z
    .strictObject({
      binary: schemaFromValidator(path).default('qemu-system-x86_64'),
      args: z.array(z.string()).max(64).default([]),
      env: z.record(z.string(), z.string()).default({}),
      allow: z
        .strictObject({
          users: usersOrGroupsSchema.nullable().default(null),
          groups: usersOrGroupsSchema.nullable().default(null),
          directories: z
            .array(z.string().regex(/^\//, 'an absolute path'))
            .max(100)
            .default([...DEFAULT_ALLOWED_DIRECTORIES]),
          paths: z
            .array(z.string().regex(/^\//, 'an absolute path'))
            .max(1000)
            .nullable()
            .default(null),
        })
        .prefault({}),
    })
    .prefault({}),
  /** The libvirtd whose domains this host manages. A host without libvirt needs no setting. */
  libvirt: z
    .strictObject({
      socket: schemaFromValidator(path).default(DEFAULT_LIBVIRT_SOCKET),
      sharedRam: schemaFromValidator(flag).default(true),
      /** What the XML of a domain from another host may name, besides libvirt's own directories. */
      allow: z
        .strictObject({
          paths: z.array(z.string().regex(/^\//, 'an absolute path')).max(1000).default([]),
          servers: z.array(z.string().min(1)).max(100).default([]),
          trustedFiles: z.array(z.string().regex(/^\//, 'an absolute path')).max(100).default([]),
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
      dir: schemaFromValidator(path),
      maxBytes: schemaFromValidator(cacheBytesSchema),
      secretFile: schemaFromValidator(path),
    })
    .nullable()
    .default(null),
  log: z
    .strictObject({
      level: schemaFromValidator(keyword(LOG_LEVELS)).default('info'),
      format: schemaFromValidator(keyword(LOG_FORMATS)).default('auto'),
    })
    .prefault({}),
});

/**
 * Wraps one of the library's validators as a zod schema, so that the library and the configuration
 * file accept the same values.
 */
function schemaFromValidator<T>(validator: Validator<T>): z.ZodType<T> {
  return z.unknown().transform((value, context): T => {
    const validated = validator.read(value);
    if (validated !== null) return validated;
    context.addIssue({
      code: 'custom',
      message: validator.allowed,
      input: value,
      params: { isSecret: validator.isSecret },
    });
    return z.NEVER;
  }) as unknown as z.ZodType<T>;
}
