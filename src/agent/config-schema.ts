/** The schema of an agent's configuration. Every validation error names the allowed values. */

import { z } from 'zod';
import { GROUP, HOST_LIMITS, MODE_RULES, NODE_FORMS } from '../actors/options/accept.ts';
import { FENCING, SHUTDOWN } from '../actors/options/vm-settings.ts';
import { type HostLimits, type IdentityFiles, type LinkModeRules, NODE_DEFAULTS } from '../api.ts';
import { NETWORK } from '../hypervisors/qemu/network/settings-forms.ts';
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
  ALLOWED_DIRECTORIES,
  DEFAULT_NETWORK,
  DIRECT_UNDER_KVM,
  type NetworkSettings,
  type QemuBinary,
} from '../ports/vmm/host.ts';
import { type Fencing, NO_FENCING } from '../ports/vms.ts';
import { address } from '../util/input/address.ts';
import type { Form } from '../util/input/form.ts';
import { nodeId, path } from '../util/input/name.ts';
import { amount, flag, word } from '../util/input/number.ts';
import { httpUrl } from '../util/input/url.ts';
import { PAGE_ACTIONS, type PageAction } from './web-ui/actions.ts';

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
  readonly page?: { readonly actions: readonly PageAction[] };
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

const { maxBandwidth: rate } = NODE_FORMS;

/** YAML reads `rack: 1` as a number, and `ssd: true` as a boolean. */
const asText = (value: unknown): unknown =>
  Number.isInteger(value) || typeof value === 'boolean' ? String(value) : value;
const label = z.string().regex(/^[\w.-]{1,100}$/, 'letters, digits, ".", "_" and "-", at most 100');

const accounts = z.array(z.union([z.string(), z.number()]).transform(String)).max(1000);

const cacheBytes = amount('a size from 1MiB to 16TiB, such as 4GiB', {
  min: 2 ** 20,
  max: 2 ** 44,
});

const modeRules = z
  .strictObject({
    nearMs: of(MODE_RULES.nearMs).default(10),
    farMs: of(MODE_RULES.farMs).default(50),
    wideBytesPerSec: of(MODE_RULES.wideBytesPerSec).default(125_000_000),
    hysteresis: of(MODE_RULES.hysteresis).default(0.2),
    confidence: of(MODE_RULES.confidence).default(0.7),
    samples: of(MODE_RULES.samples).default(10),
    minStayMs: of(MODE_RULES.minStayMs).default(60_000),
    coolDownMs: of(MODE_RULES.coolDownMs).default(30_000),
    maxPerMinute: of(MODE_RULES.maxPerMinute).default(2),
  })
  .refine((rules) => rules.nearMs <= rules.farMs, {
    path: ['farMs'],
    message: 'at least link.modeRules.nearMs',
  });

export const agentConfigSchema: z.ZodType<AgentConfig> = z.strictObject({
  id: of(nodeId),
  listen: of(address),
  bulkPort: of(NODE_FORMS.bulkPort).default(0),
  peers: z
    .array(
      z.strictObject({
        id: of(nodeId),
        address: of(address),
        trustedNetwork: of(flag).optional(),
      }),
    )
    .max(1000)
    .default([]),
  group: z
    .strictObject({
      voters: z.array(of(nodeId)).max(255).default([]),
      join: z.boolean().default(false),
      electionMs: of(GROUP.electionMs).default(NODE_DEFAULTS.electionMs),
      consensus: of(GROUP.consensus).default('raft'),
      trust: of(GROUP.trust).default('all'),
      quarantineAt: of(GROUP.quarantineAt).default(0),
    })
    .prefault({}),
  dataDir: of(path),
  labels: z.record(label, z.preprocess(asText, label)).default({}),
  memoryOvercommit: of(NODE_FORMS.memoryOvercommit).default(1),
  placement: z
    .strictObject({
      memoryBytes: of(HOST_LIMITS.memoryBytes).default(0),
      cpus: of(HOST_LIMITS.cpus).default(0),
      uplinkBytesPerSec: of(HOST_LIMITS.uplinkBytesPerSec).default(0),
      reserve: of(HOST_LIMITS.reserve).default(false),
    })
    .prefault({}),
  fencing: z
    .strictObject({
      command: of(FENCING.command).default([]),
      afterMs: of(FENCING.afterMs).default(NO_FENCING.afterMs),
      timeoutMs: of(FENCING.timeoutMs).default(NO_FENCING.timeoutMs),
      shutdownMs: of(FENCING.shutdownMs).default(NO_FENCING.shutdownMs),
      hosts: of(FENCING.hosts).default({}),
      monitorMs: of(FENCING.monitorMs).default(NO_FENCING.monitorMs),
    })
    .prefault({}),
  shutdown: z
    .strictObject({
      vms: of(SHUTDOWN.vms).default(DEFAULT_SHUTDOWN.vms),
      timeoutMs: of(SHUTDOWN.timeoutMs).default(DEFAULT_SHUTDOWN.timeoutMs),
    })
    .prefault({}),
  network: z
    .strictObject({
      allow: of(NETWORK.allow).default(DEFAULT_NETWORK.allow),
      hook: of(NETWORK.hook).default(DEFAULT_NETWORK.hook),
    })
    .prefault({}),
  identity: z.strictObject({
    certFile: of(path),
    keyFile: of(path),
    caFile: of(path),
    /**
     * Lists peers to refuse even though our CA signed their certificates. SIGHUP reloads all
     * identity files.
     */
    revokedFile: of(path).optional(),
    /**
     * The CA's certificate revocation list (CRL). The agent also reloads it whenever it changes.
     */
    crlFile: of(path).optional(),
    renew: of(flag).optional(),
  }),
  admin: z
    .strictObject({
      listen: of(address).default({ host: '127.0.0.1', port: 7002 }),
      /** Certificate names that may administer this agent, besides its own. */
      operators: z.array(of(nodeId)).max(100).default([]),
    })
    .prefault({}),
  metrics: z
    .strictObject({
      listen: of(address).default({ host: '127.0.0.1', port: 7003 }),
      hosts: z
        .array(z.string().regex(/^[\w.-]+$/, 'a host name, such as a.example'))
        .max(100)
        .default([]),
    })
    .prefault({}),
  page: z.strictObject({ actions: z.array(of(word(PAGE_ACTIONS))).default([]) }).prefault({}),
  traces: z.strictObject({ endpoint: of(httpUrl).optional() }).prefault({}),
  flagsFile: of(path).optional(),
  link: z
    .strictObject({
      mode: of(NODE_FORMS.linkMode).default(NODE_DEFAULTS.linkMode),
      modeRules: modeRules.prefault({}),
      streams: of(NODE_FORMS.streams).default(NODE_DEFAULTS.streams),
      threads: of(NODE_FORMS.threads).default('auto'),
      chunkBytes: of(NODE_FORMS.chunkBytes).default(NODE_DEFAULTS.chunkBytes),
      windowBytes: of(NODE_FORMS.windowBytes).default(NODE_DEFAULTS.windowBytes),
      encryption: of(NODE_FORMS.encryption).default('on'),
      cipher: of(NODE_FORMS.cipher).default(DEFAULT_CIPHER),
      congestionControl: of(NODE_FORMS.congestionControl).default('auto'),
      transport: of(NODE_FORMS.transport).default('auto'),
      requireTransport: of(flag).default(false),
      maxBandwidth: of(rate).default(0),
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
      concurrent: of(NODE_FORMS.maxConcurrentMigrations).default(
        NODE_DEFAULTS.maxConcurrentMigrations,
      ),
      resumeGraceMs: of(NODE_FORMS.resumeGraceMs).default(NODE_DEFAULTS.resumeGraceMs),
      allowPostcopy: of(flag).default(false),
      directUnderKvm: of(flag).default(DIRECT_UNDER_KVM),
      diskReferences: of(flag).default(true),
      maxCpuPercent: of(NODE_FORMS.maxCpuPercent).default(0),
      maxBandwidth: of(rate).default(0),
    })
    .prefault({}),
  /**
   * The QEMU to run. `args` come before each VM's own arguments, and `env` overrides the agent's
   * environment.
   */
  qemu: z
    .strictObject({
      binary: of(path).default('qemu-system-x86_64'),
      args: z.array(z.string()).max(64).default([]),
      env: z.record(z.string(), z.string()).default({}),
      allow: z
        .strictObject({
          users: accounts.nullable().default(null),
          groups: accounts.nullable().default(null),
          directories: z
            .array(z.string().regex(/^\//, 'an absolute path'))
            .max(100)
            .default([...ALLOWED_DIRECTORIES]),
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
      socket: of(path).default(DEFAULT_LIBVIRT_SOCKET),
      sharedRam: of(flag).default(true),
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
    .strictObject({ dir: of(path), maxBytes: of(cacheBytes), secretFile: of(path) })
    .nullable()
    .default(null),
  log: z
    .strictObject({
      level: of(word(LOG_LEVELS)).default('info'),
      format: of(word(LOG_FORMATS)).default('auto'),
    })
    .prefault({}),
});

/**
 * Wraps one of the library's validators as a zod schema, so that the library and the configuration
 * file accept the same values.
 */
function of<T>(form: Form<T>): z.ZodType<T> {
  return z.unknown().transform((value, context): T => {
    const read = form.read(value);
    if (read !== null) return read;
    context.addIssue({
      code: 'custom',
      message: form.allowed,
      input: value,
      params: { isSecret: form.isSecret },
    });
    return z.NEVER;
  }) as unknown as z.ZodType<T>;
}
