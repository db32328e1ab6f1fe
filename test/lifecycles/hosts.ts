/** The hosts on which the test VMs run, and the files that they share. */

import { execFileSync } from 'node:child_process';
import { chmodSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import { QemuRunDirectories } from '../../src/hypervisors/qemu/run-directory.ts';
import { stderrTail } from '../../src/hypervisors/vmm/launch.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { ready } from '../util/cluster.ts';
import type { Host as Machine } from '../util/hosts/host.ts';
import { type SeparateCluster, startSeparateCluster } from '../util/separate-hosts.ts';
import type { UntilOptions } from '../util/until.ts';

const DISC_BYTES = 2 ** 20;
const DISK_BYTES = 2 ** 20;
const DISCS = 2;
export const MTU = 9000;
/** Poll rarely, because polling takes CPU time from the VMs. */
export const SLOWLY: UntilOptions = { everyMs: 100, withinMs: 240_000 };

export interface Host {
  readonly id: string;
  readonly client: AdminClient;
  readonly dataDir: string;
  readonly machine: Machine;
  /** The path of the local directory, which is the same on every host. */
  readonly local: string;
}

export class Hosts {
  readonly all: readonly Host[];
  readonly discs: readonly string[];
  readonly firmware: string;
  /** The directory that all hosts see. */
  readonly shared: string;
  readonly #cluster: SeparateCluster;
  /** A VM's test run failed on these hosts, so they may be in any state. */
  areSpoilt = false;
  /** How many times an agent died. */
  restarts = 0;
  /** Resolves when the most recently killed agent is back and ready. */
  #restarting: Promise<void> = Promise.resolve();
  readonly #undisturbed = new Set<Promise<unknown>>();

  static async start(mode: string): Promise<Hosts> {
    const script = execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8' });
    const { binary, args, env } = JSON.parse(script) as QemuBinary;
    const cluster = await startSeparateCluster({ mtu: MTU }, ({ local }) => ({
      settings: {
        qemu: { binary, args, env, allow: { directories: [local] } },
        link: { mode },
        migrations: { concurrent: 8 },
        group: { electionMs: 500 },
      },
    }));
    return new Hosts(cluster);
  }

  private constructor(cluster: SeparateCluster) {
    this.#cluster = cluster;
    this.shared = cluster.shared;
    this.firmware = join(this.shared, 'writer.bin');
    execFileSync('node', ['scripts/guests/counter.mjs', this.firmware, 'writer']);
    this.discs = Array.from({ length: DISCS }, (_, n) => this.image(`disc${n}.iso`, DISC_BYTES));
    this.all = [...cluster.clients].map(([id, client], index) => {
      const dataDir = cluster.dataDirs[index] ?? '';
      return { id, client, dataDir, machine: cluster.host(id), local: cluster.local };
    });
  }

  /** An empty file on the shared storage, which a QEMU of any user may write. */
  image(name: string, sizeBytes: number = DISK_BYTES): string {
    const path = join(this.shared, name);
    writeFileSync(path, '');
    truncateSync(path, sizeBytes);
    chmodSync(path, 0o666);
    return path;
  }

  /**
   * Kills the agent and restarts it on its data. No VM on the host may be affected, including those
   * of other runs.
   */
  restart({ id }: Host): Promise<void> {
    const before = this.#restarting;
    this.#restarting = before
      .then(() => Promise.allSettled(this.#undisturbed))
      .then(async () => {
        this.restarts += 1;
        await this.#cluster.crash(id);
        await this.#cluster.restart(id);
        await this.ready();
      });
    return this.#restarting;
  }

  /** Waits until no agent is down or about to be killed. */
  async calm(): Promise<void> {
    for (let last = null; last !== this.#restarting; ) {
      last = this.#restarting;
      await last;
    }
  }

  /**
   * Runs `work` while no agent is killed. For steps that an operator would otherwise have to
   * repeat.
   */
  async undisturbed<T>(work: () => Promise<T>): Promise<T> {
    await this.calm();
    const working = work();
    this.#undisturbed.add(working);
    return working.finally(() => this.#undisturbed.delete(working));
  }

  ready(): Promise<void> {
    return ready(this.#cluster);
  }

  /** The last stderr lines of each QEMU that printed something and whose directory still exists. */
  stderrTail(): readonly string[] {
    return this.all.flatMap(({ id, dataDir }) => {
      const runs = QemuRunDirectories.in(dataDir).runs();
      const tails = runs.map(({ directory }) => stderrTail(directory));
      return tails.filter((text) => text !== '').map((text) => `a QEMU of ${id} said: ${text}`);
    });
  }

  stop(): Promise<void> {
    return this.#cluster.stop();
  }
}
