/** The files and addresses that `dwcp init` and `dwcp join` give a host. */
import { createPublicKey, generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { networkInterfaces } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { stringify } from 'yaml';
import { configPath } from '../../agent/config-file.ts';
import type { AgentConfig } from '../../agent/config-schema.ts';
import { type IdentityFiles, identityFiles, saveFile } from '../../identity/files.ts';
import type { LibvirtSettings } from '../../ports/libvirt/daemon.ts';
import type { QemuBinary } from '../../ports/vmm/host.ts';
import { allowedDirectoriesFor } from '../../protocols/libvirt/allow/check.ts';
import { isInsideDirectories } from '../../protocols/vmm/allow-list.ts';
import { DwcpError } from '../../util/errors.ts';
import { KEEP_OLD_DATA_DIRECTORY_HINT } from '../../util/hints.ts';
import {
  type Address,
  formatAddress,
  isSameAddress,
  isWildcardAddress,
} from '../../util/input/address.ts';
import { address, dialledAddress, host, path } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import { thisHost } from '../doctor/host.ts';
import type { JsonOption } from '../output.ts';
import { reportStep } from './agent-start.ts';
import { storagePools } from './storage-pools.ts';

export interface SetupOptions extends JsonOption {
  readonly config?: string;
  readonly listen?: string;
  readonly advertise?: string;
  readonly dataDir?: string;
  readonly allow?: readonly string[];
}

export interface HostSetupPaths extends IdentityFiles {
  readonly id: string;
  readonly configFile: string;
  readonly crlFile: string;
  readonly dataDir: string;
  /** What the operator allows besides the storage pools. */
  readonly allowedPaths: readonly string[];
}

const DEFAULT_PORT = 7000;

export function resolveHostSetupPaths(id: string, options: SetupOptions): HostSetupPaths {
  const configFile = resolve(configPath(options.config));
  const directory = dirname(configFile);
  const dataDir = resolve(options.dataDir ?? join('/var/lib/dwcp', id));
  const crlFile = join(directory, 'crl.pem');
  const allowedPaths = (options.allow ?? []).map((each) =>
    resolve(validateInput(path, '--allow', each)),
  );
  return { id, configFile, dataDir, ...identityFiles(directory, id), crlFile, allowedPaths };
}

/** Refuses a host that is or was in a cluster, so that nothing of it is overwritten. */
export function checkHostNotSetUp(
  { configFile, dataDir }: HostSetupPaths,
  otherSetupPaths: readonly string[],
): void {
  const existingPaths = [configFile, ...otherSetupPaths].filter((file) => existsSync(file));
  if (existsSync(dataDir) && readdirSync(dataDir).some((name) => name !== 'lost+found')) {
    existingPaths.push(dataDir);
  }
  if (existingPaths.length === 0) return;
  throw new DwcpError(
    'ERR_DWCP_CONFIG',
    `this host was set up before: it has ${existingPaths.join(', ')}`,
    {
      hint: `To start again, shut down its VMs, stop its agent, and move ${dirname(configFile)} and ${dataDir} away. ${KEEP_OLD_DATA_DIRECTORY_HINT}`,
    },
  );
}

export function createHostKey({ keyFile }: HostSetupPaths): void {
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  saveFile(keyFile, privateKey.export({ type: 'pkcs8', format: 'pem' }).toString());
}

export function publicKeyOf({ keyFile }: HostSetupPaths): string {
  const key = createPublicKey(readFileSync(keyFile));
  return key.export({ type: 'spki', format: 'der' }).toString('base64');
}

export interface HostAddresses {
  readonly listen: Address;
  /** Null if the others connect to `listen`. */
  readonly advertise: Address | null;
}

export interface Enrolment extends HostAddresses {
  readonly group: { readonly join?: true; readonly electionMs?: number | undefined };
  readonly authorityPem: string;
  readonly certificatePem: string;
  readonly crlPem: string;
}

/** The configuration comes last, so a host that has one has the rest too. */
export function writeHostFiles(files: HostSetupPaths, enrolment: Enrolment): void {
  const { id, configFile, dataDir, certFile, keyFile, caFile, crlFile } = files;
  saveFile(caFile, enrolment.authorityPem);
  saveFile(crlFile, enrolment.crlPem);
  saveFile(certFile, enrolment.certificatePem);
  const { control, bulk, admin, metrics } = serviceAddressesOf(enrolment.listen);
  const { advertise } = enrolment;
  const config = {
    id,
    listen: formatAddress(control),
    bulkPort: bulk.port,
    ...(advertise && {
      advertise: formatAddress(advertise),
      advertiseBulkPort: advertise.port + 1,
    }),
    admin: { listen: formatAddress(admin) },
    metrics: { listen: formatAddress(metrics) },
    dataDir,
    group: enrolment.group,
    identity: { certFile, keyFile, caFile, crlFile, renew: true },
    ...allowListSections(files),
    log: { format: 'text' },
  };
  saveFile(configFile, stringify(config));
}

/** The sections that confine VMs to this host's storage pools. Says what they allow. */
function allowListSections({ configFile, dataDir, allowedPaths }: HostSetupPaths): {
  readonly qemu: Pick<QemuBinary, 'allow'>;
  readonly libvirt?: LibvirtSettings;
} {
  const pools = storagePools(thisHost(), [dirname(configFile), dataDir]);
  for (const { name, paths, servers, exclusionReason } of pools) {
    const pool = `the storage pool "${name}" (${[...paths, ...servers].join(', ')})`;
    reportStep(
      exclusionReason === null
        ? `VMs from other hosts may use ${pool}`
        : `left ${pool} out of the allow list: ${exclusionReason}`,
    );
  }
  for (const each of allowedPaths) reportStep(`VMs from other hosts may use ${each}`);
  const allowed = pools.filter(({ exclusionReason }) => exclusionReason === null);
  const paths = pathsNeedingAllowListEntry([
    ...allowed.flatMap((pool) => pool.paths),
    ...allowedPaths,
  ]);
  const servers = [...new Set(allowed.flatMap((pool) => pool.servers))];
  const qemu = { allow: { paths: allowedDirectoriesFor('image', { paths }) } };
  if (paths.length + servers.length > 0) return { qemu, libvirt: { allow: { paths, servers } } };
  reportStep(
    "VMs from other hosts may use only libvirt's own directories; see qemu.allow.paths and libvirt.allow.paths",
  );
  return { qemu };
}

/** Without libvirt's own directories, which need no entry. */
function pathsNeedingAllowListEntry(paths: readonly string[]): readonly string[] {
  return [...new Set(paths)].filter(
    (path) => !isInsideDirectories(path, allowedDirectoriesFor('image', {})),
  );
}

function serviceAddressesOf(control: Address) {
  const local = (offset: number): Address => ({ host: '127.0.0.1', port: control.port + offset });
  const bulk = { ...control, port: control.port + 1 };
  return { control, bulk, admin: local(2), metrics: local(3) };
}

/** Reads `--listen` and `--advertise`, and checks that the agent will get its four ports. */
export async function resolveAddresses(
  requestedAddress: string,
  options: Pick<SetupOptions, 'advertise'>,
): Promise<HostAddresses> {
  const bareHost = host.safeParse(requestedAddress).data;
  const listen =
    bareHost === undefined
      ? validateInput(address, '--listen', requestedAddress)
      : { host: bareHost, port: DEFAULT_PORT };
  const advertise = advertisedAddressIn(options, listen);
  const hint =
    'Pass --listen with an address of this host that the others can reach, and the first of four free ports: --listen 10.0.0.1:7000. Behind NAT, pass the forwarded address with --advertise.';
  if (isWildcardAddress((advertise ?? listen).host) || listen.port === 0 || listen.port > 65_532) {
    throw new DwcpError('ERR_DWCP_USAGE', `--listen cannot be "${requestedAddress}"`, { hint });
  }
  for (const each of Object.values(serviceAddressesOf(listen))) {
    const probe = createServer().listen(each);
    await once(probe, 'listening').catch((cause: NodeJS.ErrnoException) => {
      const what = `cannot listen on ${formatAddress(each)}: ${cause.code}`;
      throw new DwcpError('ERR_DWCP_LISTEN', what, { hint, cause });
    });
    await once(probe.close(), 'close');
  }
  return { listen, advertise };
}

function advertisedAddressIn(
  { advertise }: Pick<SetupOptions, 'advertise'>,
  listen: Address,
): Address | null {
  if (advertise === undefined) return null;
  const given = { port: listen.port, ...validateInput(dialledAddress, '--advertise', advertise) };
  if (given.port < 65_535) return given;
  const hint = 'Forward two ports in a row, and name the first.';
  throw new DwcpError('ERR_DWCP_USAGE', `--advertise cannot be "${advertise}"`, { hint });
}

/** A repeated run keeps the configuration, so it must not seem to obey another `--advertise`. */
export function checkAdvertisedAsBefore(
  configFile: string,
  config: Pick<AgentConfig, 'listen' | 'advertise'>,
  options: SetupOptions,
): void {
  const wanted = advertisedAddressIn(options, config.listen);
  if (wanted === null || isSameAddress(wanted, { ...config.listen, ...config.advertise })) return;
  throw new DwcpError('ERR_DWCP_CONFIG', `${configFile} exists already, with another address`, {
    hint: `Set "advertise: ${formatAddress(wanted)}" and "advertiseBulkPort: ${wanted.port + 1}" in it, restart the agent, and repeat this command.`,
  });
}

/** This host's only IPv4 address, or that of the interface with the default route. */
export function detectOwnAddress(): string {
  const candidates = Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) =>
    addresses
      .filter(({ internal, family }) => !internal && family === 'IPv4')
      .map((each) => ({ name, ip: each.address })),
  );
  const defaultInterface = /^(\S+)\t00000000\t/m.exec(readFileSync('/proc/net/route', 'utf8'))?.[1];
  const chosen =
    candidates.length === 1
      ? candidates[0]
      : candidates.find(({ name }) => name === defaultInterface);
  if (chosen !== undefined) return chosen.ip;
  const addressList = candidates.map(({ ip }) => ip).join(', ') || 'none';
  throw new DwcpError(
    'ERR_DWCP_USAGE',
    `cannot choose among this host's addresses: ${addressList}`,
    {
      hint: 'Pass the one that the other hosts can reach with --listen.',
    },
  );
}
