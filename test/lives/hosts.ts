/** The hosts on which VMs live, with the files that all of them see. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import type { DemoCluster } from '../../src/cli/demo/cluster.ts';
import { stderrTail } from '../../src/hypervisors/qemu/launch.ts';
import { runDirectories } from '../../src/hypervisors/qemu/run-directory.ts';
import type { QemuBinary } from '../../src/ports/qemu/host.ts';
import { ready, startCluster } from '../util/cluster.ts';
import type { UntilOptions } from '../util/until.ts';

const DISC_BYTES = 2 ** 20;
const DISK_BYTES = 2 ** 20;
const DISCS = 2;
/** Looks cost the agents time that their VMs could have. */
export const SLOWLY: UntilOptions = { everyMs: 100, withinMs: 300_000 };

export interface Host {
  readonly id: string;
  readonly client: AdminClient;
  readonly dataDir: string;
}

export class Hosts {
  readonly all: readonly Host[];
  readonly discs: readonly string[];
  readonly firmware: string;
  readonly #cluster: DemoCluster;
  readonly #files: string;
  /** A life on them had a fault, and may have left anything. */
  areSpoilt = false;
  /** How many times an agent died. */
  restarts = 0;
  /** Of the last agent that died; resolves when all is well again. */
  #restarting: Promise<void> = Promise.resolve();
  readonly #undisturbed = new Set<Promise<unknown>>();

  static async start(mode: string): Promise<Hosts> {
    const script = execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8' });
    const { binary, args, env } = JSON.parse(script) as QemuBinary;
    const qemu = { binary, args, env };
    const cluster = await startCluster({
      settings: { qemu, link: { mode }, migrations: { concurrent: 8 }, group: { electionMs: 500 } },
    });
    return new Hosts(cluster);
  }

  private constructor(cluster: DemoCluster) {
    this.#cluster = cluster;
    this.#files = join(cluster.directory, 'shared');
    mkdirSync(this.#files);
    this.firmware = join(this.#files, 'writer.bin');
    execFileSync('node', ['scripts/guests/counter.mjs', this.firmware, 'writer']);
    this.discs = Array.from({ length: DISCS }, (_, n) => this.image(`disc${n}.iso`, DISC_BYTES));
    this.all = [...cluster.clients].map(([id, client], index) => {
      return { id, client, dataDir: cluster.dataDirs[index] ?? '' };
    });
  }

  image(name: string, sizeBytes: number = DISK_BYTES): string {
    const path = join(this.#files, name);
    writeFileSync(path, '');
    truncateSync(path, sizeBytes);
    return path;
  }

  /** It comes back on what it left; VMs never notice, neither those of other lives. */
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

  /** No agent is dead, or about to be. */
  async calm(): Promise<void> {
    for (let last = null; last !== this.#restarting; ) {
      last = this.#restarting;
      await last;
    }
  }

  /** For what an operator would have to do again if an agent died meanwhile. */
  async undisturbed<T>(work: () => Promise<T>): Promise<T> {
    await this.calm();
    const working = work();
    this.#undisturbed.add(working);
    return working.finally(() => this.#undisturbed.delete(working));
  }

  ready(): Promise<void> {
    return ready(this.#cluster);
  }

  /** Of each QEMU that said something and is not forgotten. */
  stderrTail(): readonly string[] {
    return this.all.flatMap(({ id, dataDir }) => {
      const tails = runDirectories(dataDir).map(stderrTail);
      return tails.filter((text) => text !== '').map((text) => `a QEMU of ${id} said: ${text}`);
    });
  }

  stop(): Promise<void> {
    return this.#cluster.stop();
  }
}
