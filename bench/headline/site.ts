/** The three stock hosts on which the headline runs. Every migration leaves host a. */
import { existsSync, mkdirSync, readFileSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { parseGuardedUuids } from '../../src/hypervisors/libvirt/real/hook-program.ts';
import type { LinkMode } from '../../src/ports/link-mode.ts';
import { assert } from '../../src/util/assert.ts';
import { checkout } from '../../src/util/checkout.ts';
import { EXCHANGE, type LabHost } from '../libvirt/cluster/host.ts';
import { type LibvirtCluster, withLibvirtCluster } from '../libvirt/cluster/lab.ts';
import { sum } from '../statistics.ts';
import { until } from '../until.ts';
import { savedGuestsDirectory } from './guests/cache.ts';
import type { Link } from './links.ts';
import { REMOTE_STORAGE_PACKAGES } from './remote-storage.ts';
import type { Congestion } from './tunings.ts';

export interface Versions {
  readonly qemu: string;
  readonly libvirt: string;
  /** The Node that runs the agents. */
  readonly node: string;
}

export interface SiteOptions {
  readonly link: Link;
  readonly mode: LinkMode | 'auto';
}

const HOOK = '/etc/libvirt/hooks/qemu.d/dwcp';
const HOOK_ASIDE = '/etc/libvirt/dwcp-hook';
/** A restarted agent keeps a released domain in its hook for a minute. */
const HOOK_EMPTY_WITHIN_MS = 90_000;

/** Links with the same key can take turns on one site. */
export function siteKeyOf({ network, carriesStorage }: Link): string {
  return `${network} ${carriesStorage === true}`;
}

export function withSite<T>(
  { link, mode }: SiteOptions,
  work: (site: Site) => Promise<T>,
): Promise<T> {
  const saved = savedGuestsDirectory();
  mkdirSync(saved, { recursive: true });
  const options = {
    // Only a checkout can build the Debian package.
    dwcp: existsSync(join(checkout, '.git')) ? 'package' : 'checkout',
    network: link.network,
    onDisk: true,
    mounts: [{ from: saved, to: saved, mode: 'rw' }],
    packages: link.carriesStorage ? REMOTE_STORAGE_PACKAGES : [],
    ...(mode !== 'auto' && { settings: { link: { mode } } }),
  } as const;
  return withLibvirtCluster(options, async (lab) => {
    await lab.dwcp('a', 'config', 'set', 'storage.shared', lab.shared);
    await allowTls(lab);
    return await work(new Site(lab, await versionsOn(lab.host('a'))));
  });
}

export class Site {
  readonly lab: LibvirtCluster;
  readonly versions: Versions;
  readonly source: LabHost;
  readonly destination: LabHost;
  /** The third voter. It also serves remote storage, and runs a guest's client. */
  readonly third: LabHost;

  constructor(lab: LibvirtCluster, versions: Versions) {
    this.lab = lab;
    this.versions = versions;
    this.source = lab.host('a');
    this.destination = lab.host('b');
    this.third = lab.host('c');
  }

  /** The third host's port has no limit. */
  setRate({ network, bitsPerSec }: Link): void {
    if (network !== 'switch') return;
    for (const { number } of [this.source, this.destination])
      this.lab.network.limit(number, bitsPerSec);
  }

  /** By routes, because a namespace may only default to an algorithm that its machine allows all users. */
  async setCongestion(congestion: Congestion): Promise<void> {
    const { hosts, network } = this.lab;
    const device = network.devices.routed;
    for (const host of hosts) {
      const routes = hosts
        .filter(({ address }) => address !== host.address)
        .map(({ address }) => (device === 'lo' ? `local ${address}` : address))
        .map((to) => `ip route replace ${to} dev ${device} congctl ${congestion}`);
      await host.sh(routes.join('\n'));
    }
  }

  /** Returns a function that tells how many bytes these hosts have received since this call. */
  countReceived(hosts: readonly LabHost[]): () => number {
    const counter = `/sys/class/net/${this.lab.network.devices.wire}/statistics/rx_bytes`;
    const total = (): number =>
      sum(hosts.map((host) => Number(readFileSync(host.file(counter), 'utf8'))));
    const before = total();
    return () => total() - before;
  }

  /** New agents know nothing about a VM or a link. */
  async restartAgents(): Promise<void> {
    const restart = (host: LabHost) => host.run('systemctl', 'restart', 'dwcp');
    await Promise.all([this.source, this.destination].map(restart));
    await this.lab.settled();
  }

  /** A host without dwcp has no hook, so virsh must not wait for one. */
  async withoutHook<T>(work: () => Promise<T>): Promise<T> {
    const hooked = this.lab.hosts.filter((host) => existsSync(host.file(HOOK)));
    await untilHooksGuardNothing(hooked);
    for (const host of hooked) renameSync(host.file(HOOK), host.file(HOOK_ASIDE));
    try {
      const result = await work();
      const isHooked = this.lab.hosts.some((host) => existsSync(host.file(HOOK)));
      assert(!isHooked, "no agent has installed its hook during virsh's run");
      return result;
    } finally {
      for (const host of hooked) renameSync(host.file(HOOK_ASIDE), host.file(HOOK));
    }
  }

  /** The host on which the domain has a QEMU. */
  hostOf(domain: string): LabHost {
    const [host, ...others] = this.lab.hosts.filter((each) => each.qemuPid(domain) !== null);
    assert(host !== undefined && others.length === 0, `${domain} has exactly one QEMU`);
    return host;
  }
}

async function versionsOn(host: LabHost): Promise<Versions> {
  const agent = '/proc/$(systemctl show --property MainPID --value dwcp)/exe';
  return {
    qemu: await host.sh('qemu-system-x86_64 --version | grep -oP "version \\K\\S+"'),
    libvirt: await host.virsh('--version'),
    node: await host.sh(`"$(readlink ${agent})" --version`),
  };
}

/** Prepares `virsh migrate --tls`. GnuTLS would choose AES-256, which is slower than dwcp's cipher. */
async function allowTls(lab: LibvirtCluster): Promise<void> {
  const names = lab.hosts.map(({ address }) => `IP:${address}`).join();
  const request = 'openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc';
  await lab.host('a').sh(`
    cd ${EXCHANGE}
    ${request} -subj /CN=ca -keyout ca.key -out ca.pem
    ${request} -subj /CN=qemu -keyout qemu.key -out qemu.pem -CA ca.pem -CAkey ca.key \\
      -addext basicConstraints=CA:FALSE -addext subjectAltName=${names}`);
  for (const host of lab.hosts) {
    await host.sh(`
      install -D -m 644 ${EXCHANGE}/ca.pem /etc/pki/qemu/ca-cert.pem
      for end in server client; do
        install -m 644 ${EXCHANGE}/qemu.pem /etc/pki/qemu/$end-cert.pem
        install -m 600 -o libvirt-qemu ${EXCHANGE}/qemu.key /etc/pki/qemu/$end-key.pem
      done
      mkdir -p /etc/gnutls
      echo '[overrides]' >> /etc/gnutls/config
      printf 'tls-disabled-cipher = %s\\n' AES-256-GCM CHACHA20-POLY1305 >> /etc/gnutls/config`);
  }
}

/** An agent puts its hook back for as long as that guards a domain. */
async function untilHooksGuardNothing(hosts: readonly LabHost[]): Promise<void> {
  const guardsDomain = (host: LabHost): boolean =>
    parseGuardedUuids(readFileSync(host.file(HOOK), 'utf8')).length > 0;
  await until(() => !hosts.some(guardsDomain), 'the hooks drop the released domains', {
    withinMs: HOOK_EMPTY_WITHIN_MS,
  });
}
