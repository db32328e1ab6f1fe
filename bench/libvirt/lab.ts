/**
 * Two libvirt hosts and one VM, which `virsh migrate` moves back and forth with its disk. Every
 * migration is verified.
 */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createAuthority, issueNode } from '../../src/identity/authority.ts';
import { saveNode } from '../../src/identity/files.ts';
import { cleanedUp } from '../interruption.ts';
import type { WanProfile } from '../lab/profiles.ts';
import { type Wan, type WanSide, withWan } from '../lab/wan.ts';
import { until } from '../until.ts';
import { defineGuest, type GuestPlan, VM } from './domain.ts';
import { LibvirtHost } from './hosts.ts';
import { badBlocks, writeImage } from './image.ts';

/**
 * How virsh reaches the destination: by the relay's `sockets` or `ports` on the command line, as
 * `configured` in qemu.conf, or `direct` without a relay.
 */
export type Way = 'sockets' | 'ports' | 'configured' | 'direct';

export interface Move {
  /** The error from virsh; null when the VM has moved. */
  readonly error: string | null;
  readonly totalMs: number;
  /** The time from the guest's last serial output at the source to its first at the destination. */
  readonly downtimeMs: number;
  /** IP packets in both directions; 0 over loopback. */
  readonly linkBytes: number;
}

/**
 * While it counts ticks, the guest re-reads pages and blocks, and prints BAD for each that is
 * corrupt.
 */
const CHECKED_TICKS = 50;
const LISTEN_MS = 5;

export async function withLibvirtLab<T>(
  link: WanProfile | 'loopback',
  guest: GuestPlan,
  work: (lab: LibvirtLab) => Promise<T>,
): Promise<T> {
  const folder = mkdtempSync(join(tmpdir(), 'dwcp-libvirt-'));
  const authority = await createAuthority();
  const isLoopback = link === 'loopback';
  const start = async (wan: Wan, side: WanSide, number: number): Promise<LibvirtHost> => {
    const name = `dwcp-${side}`;
    const host = new LibvirtHost({
      name,
      number,
      folder: join(folder, side),
      certFile: saveNode(join(folder, name), await issueNode(authority, name)).certFile,
      address: isLoopback ? `127.0.3.${number}` : wan.addresses[side],
      enterNetwork: wan.enter[isLoopback ? 'a' : side],
    });
    await host.ready();
    return host;
  };
  const inWan = async (wan: Wan): Promise<T> => {
    const [a, b] = await Promise.all([start(wan, 'a', 1), start(wan, 'b', 2)]);
    writeImage(imageOf(a), guest);
    await a.virsh('create', defineGuest(folder, guest));
    await countsOn(a);
    return await work(new LibvirtLab(wan, guest, a, b));
  };
  return await cleanedUp(
    () => rmSync(folder, { recursive: true, maxRetries: 3 }),
    () => withWan({ profile: isLoopback ? 'metro' : link }, inWan),
  );
}

export class LibvirtLab {
  readonly wan: Wan;
  /** The VM's current host and its next host. */
  source: LibvirtHost;
  destination: LibvirtHost;
  readonly #guest: GuestPlan;

  constructor(wan: Wan, guest: GuestPlan, source: LibvirtHost, destination: LibvirtHost) {
    this.wan = wan;
    this.#guest = guest;
    this.source = source;
    this.destination = destination;
  }

  /** New relays, with empty caches. */
  async startRelays(): Promise<void> {
    const hosts = [this.source, this.destination];
    for (const host of hosts) {
      await host.killRelay();
      rmSync(cacheOf(host), { recursive: true, force: true });
    }
    await Promise.all(hosts.map((host) => this.startRelay(host)));
  }

  startRelay(host: LibvirtHost): Promise<void> {
    return host.startRelay(host === this.source ? this.destination : this.source, [
      '--cache',
      cacheOf(host),
    ]);
  }

  /**
   * Migrates the VM. Rejects unless it then runs intact on exactly one host, the one that virsh's
   * result implies.
   */
  async move(way: Way, flags: readonly string[] = []): Promise<Move> {
    const { source, destination } = this;
    writeImage(imageOf(destination), { ...this.#guest, usedBytes: 0 });
    writeFileSync(serialOf(destination), '');
    let heardMs = Number.NaN;
    const listening = setInterval(() => {
      const { size, mtimeMs } = statSync(serialOf(destination));
      if (size > 0 && Number.isNaN(heardMs)) heardMs = mtimeMs;
    }, LISTEN_MS);
    try {
      const [bytesBefore, beganMs] = [await this.linkBytes(), performance.now()];
      const error = await source
        .virsh(
          'migrate',
          '--live',
          '--copy-storage-all',
          ...flags,
          ...argumentsOf(way, destination),
        )
        .then(
          () => null,
          (failure: { stderr: string }) => failure.stderr.trim(),
        );
      const totalMs = performance.now() - beganMs;
      const linkBytes = (await this.linkBytes()) - bytesBefore;
      if (error === null) [this.source, this.destination] = [destination, source];
      await this.#checkGuest();
      if (error === null) assert.equal(await this.badBlocks(), 0, 'blocks of the disk differ');
      return {
        error,
        totalMs,
        linkBytes,
        downtimeMs: heardMs - statSync(serialOf(source)).mtimeMs,
      };
    } finally {
      clearInterval(listening);
    }
  }

  /** Counts the bad blocks of the VM's disk, against the image that the last move left behind. */
  async badBlocks(): Promise<number> {
    await this.source.virsh('suspend', VM);
    const bad = badBlocks(imageOf(this.destination), imageOf(this.source), this.#guest);
    await this.source.virsh('resume', VM);
    return bad;
  }

  /**
   * Makes the image sparse again. A migration fills its holes, and the next one would have to send
   * them as zeros.
   */
  async restoreHoles(): Promise<void> {
    await this.source.virsh('suspend', VM);
    await this.source.run('fallocate', '--dig-holes', imageOf(this.source));
    await this.source.virsh('resume', VM);
  }

  async linkBytes(): Promise<number> {
    const { ab, ba } = await this.wan.stats();
    return ab.bytes + ba.bytes;
  }

  async #checkGuest(): Promise<void> {
    assert.equal(await this.source.virsh('list', '--name', '--state-running'), VM);
    assert.equal(await this.destination.virsh('list', '--name'), '', 'the VM is on both hosts');
    await countsOn(this.source);
    for (const host of [this.source, this.destination])
      assert.equal(/BAD.*/.exec(serialOutputOf(host))?.[0], undefined);
  }
}

function argumentsOf(way: Way, { plan, sockets, loopback, firstPort }: LibvirtHost): string[] {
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
  const words = {
    sockets: uris(`unix://${sockets.ram}`, `unix://${sockets.nbd}`),
    ports: ports(loopback, firstPort),
    configured: [],
    direct: ports(plan.address, firstPort),
  };
  return [...words[way], VM, `qemu+tcp://${plan.address}/system`];
}

async function countsOn(host: LibvirtHost): Promise<void> {
  const ticks = (): number => serialOutputOf(host).split('tick ').length;
  const wanted = ticks() + CHECKED_TICKS;
  await until(() => ticks() >= wanted, `the guest counts on ${host.plan.name}`, {
    withinMs: 300_000,
  });
}

export const imageOf = ({ plan }: LibvirtHost): string => join(plan.folder, `lib/${VM}.raw`);
const cacheOf = ({ plan }: LibvirtHost): string => join(plan.folder, 'pages');
const serialOf = ({ plan }: LibvirtHost): string => join(plan.folder, `log/${VM}.serial`);
const serialOutputOf = (host: LibvirtHost): string => readFileSync(serialOf(host), 'latin1');
