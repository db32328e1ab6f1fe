/**
 * Two libvirt hosts and one VM, which `virsh migrate` moves back and forth with its disk. Every
 * migration is verified.
 */
import assert from 'node:assert/strict';
import { serialPath } from '../../../bench/libvirt/cluster/domains.ts';
import { LOCAL_IMAGES } from '../../../bench/libvirt/cluster/host.ts';
import { type LibvirtCluster, withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { wanBytes } from '../../../bench/libvirt/cluster/network.ts';
import { createAuthority } from '../../../src/identity/authority.ts';
import type { WanProfile } from '../../../src/lab/wan/profiles.ts';
import { RelayHost } from './relay-host.ts';
import { badBlocks, type ImagePlan, writeImage } from './relay-image.ts';

export interface GuestPlan extends ImagePlan {
  /** Random bytes fill 40 % of the memory. */
  readonly memoryBytes: number;
  /** Writes of 4 KiB each, scattered over `workBytes` of the disk. */
  readonly writesPerSec: number;
}

const MIB = 2 ** 20;
export const VM = 'vm1';
const IMAGE = `${LOCAL_IMAGES}/${VM}.raw`;
export const SMALL_GUEST: GuestPlan = {
  memoryBytes: 128 * MIB,
  diskBytes: 64 * MIB,
  usedBytes: 24 * MIB,
  workBytes: 4 * MIB,
  writesPerSec: 50,
};

/**
 * How virsh reaches the destination: by the relay's `sockets` or `ports` on the command line, or as
 * `configured` in qemu.conf.
 */
export type MigrationRoute = 'sockets' | 'ports' | 'configured';

export interface MigrationResult {
  /** The error from virsh; null when the VM has moved. */
  readonly error: string | null;
  readonly totalMs: number;
}

/**
 * While it counts ticks, the guest re-reads pages and blocks, and prints BAD for each that is
 * corrupt.
 */
const CHECKED_TICKS = 50;

export async function withRelayLab<T>(
  link: WanProfile,
  guest: GuestPlan,
  work: (lab: RelayLab) => Promise<T>,
): Promise<T> {
  const options = { hosts: ['a', 'b'], dwcp: 'checkout', agents: false, onDisk: true } as const;
  return await withLibvirtCluster({ ...options, network: link }, async (lab) => {
    const [a, b] = [new RelayHost(lab.host('a')), new RelayHost(lab.host('b'))];
    const authority = await createAuthority();
    for (const each of [a, b]) await each.setUp(authority);
    writeImage(imageOf(a), guest);
    const { memoryBytes, workBytes, writesPerSec } = guest;
    const disk = { on: 'local', workBytes, writesPerSec } as const;
    await lab.launch('a', { name: VM, system: 'linux', fillPercent: 40, memoryBytes, disk });
    await lab.countsOn('a', VM, CHECKED_TICKS);
    return await work(new RelayLab(lab, guest, a, b));
  });
}

export class RelayLab {
  readonly stock: LibvirtCluster;
  /** The VM's current host and its next host. */
  source: RelayHost;
  destination: RelayHost;
  readonly #guest: GuestPlan;

  constructor(stock: LibvirtCluster, guest: GuestPlan, source: RelayHost, destination: RelayHost) {
    this.stock = stock;
    this.#guest = guest;
    this.source = source;
    this.destination = destination;
  }

  /** New relays, with empty caches. */
  async startRelays(): Promise<void> {
    const hosts = [this.source, this.destination];
    for (const host of hosts) {
      await host.killRelay();
      await host.emptyCache();
    }
    await Promise.all(hosts.map((host) => this.startRelay(host)));
  }

  startRelay(host: RelayHost): Promise<void> {
    return host.startRelay(host === this.source ? this.destination : this.source);
  }

  /**
   * Migrates the VM. Rejects unless it then runs intact on exactly one host, the one that virsh's
   * result implies.
   */
  async migrate(route: MigrationRoute, flags: readonly string[] = []): Promise<MigrationResult> {
    const { source, destination } = this;
    writeImage(imageOf(destination), { ...this.#guest, usedBytes: 0 });
    destination.host.write(serialPath(VM), '');
    const beganMs = performance.now();
    const error = await source.host
      .virsh(
        'migrate',
        '--live',
        '--copy-storage-all',
        ...flags,
        ...argumentsOf(route, destination),
        VM,
        destination.host.uri,
      )
      .then(
        () => null,
        (failure: { stderr: string }) => failure.stderr.trim(),
      );
    const totalMs = performance.now() - beganMs;
    if (error === null) [this.source, this.destination] = [destination, source];
    await this.#checkGuest();
    if (error === null) assert.equal(await this.badBlocks(), 0, 'blocks of the disk differ');
    return { error, totalMs };
  }

  /** Counts the bad blocks of the VM's disk, against the image that the last move left behind. */
  async badBlocks(): Promise<number> {
    await this.source.host.virsh('suspend', VM);
    const bad = badBlocks(imageOf(this.destination), imageOf(this.source), this.#guest);
    await this.source.host.virsh('resume', VM);
    return bad;
  }

  linkBytes(): Promise<number> {
    return wanBytes(this.stock.network);
  }

  async #checkGuest(): Promise<void> {
    assert.equal(await this.source.host.virsh('list', '--name', '--state-running'), VM);
    assert.equal(
      await this.destination.host.virsh('list', '--name'),
      '',
      'the VM is on both hosts',
    );
    await this.stock.countsOn(this.source.host.name, VM, CHECKED_TICKS);
  }
}

function argumentsOf(route: MigrationRoute, { sockets, loopback, firstPort }: RelayHost): string[] {
  const uris = (memory: string, disks: string): string[] => [
    '--migrateuri',
    memory,
    '--disks-uri',
    disks,
  ];
  const ports = (host: string, port: number): string[] => [
    ...uris(`tcp://${host}:${port}`, `tcp://${host}:${port + 1}`),
    '--listen-address',
    host,
  ];
  const argsByRoute = {
    sockets: uris(`unix://${sockets.ram}`, `unix://${sockets.nbd}`),
    ports: ports(loopback, firstPort),
    configured: [],
  };
  return argsByRoute[route];
}

export const imageOf = ({ host }: RelayHost): string => host.file(IMAGE);
