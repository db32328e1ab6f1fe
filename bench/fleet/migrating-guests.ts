/**
 * Migrates memory guests at random among real agents. After each migration, every agent is asked
 * where the VM runs.
 */
import { randomInt } from 'node:crypto';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { SELDOM, until } from '../until.ts';

const GUESTS = ['vm1', 'vm2', 'vm3'];
const GUEST = { memoryBytes: 4 * 2 ** 20, dirtyBytesPerSec: 2 ** 18 };

export interface MigrationStats {
  /** The durations of the migrations that succeeded. */
  readonly timesMs: number[];
  failures: number;
}

interface GuestLocation {
  readonly host: string;
  /** Increases by one with each migration. */
  readonly epoch: number;
}

export class MigratingGuests {
  /** The allowed destinations. */
  hosts: readonly string[];
  readonly places: Map<string, GuestLocation> = new Map();
  readonly #client: (node: string) => AdminClient;
  readonly #onProgress: (line: string) => void;

  constructor(
    hosts: readonly string[],
    client: (node: string) => AdminClient,
    onProgress: (line: string) => void,
  ) {
    this.hosts = hosts;
    this.#client = client;
    this.#onProgress = onProgress;
  }

  async startOn(host: string): Promise<void> {
    for (const vm of GUESTS) {
      const { epoch } = await this.#client(host).startGuest('memory', vm, GUEST);
      this.places.set(vm, { host, epoch });
    }
  }

  /**
   * Migrates each VM at least once, and keeps going while `shouldContinue` is true or the VM is not on one
   * of `hosts`.
   */
  async migrateWhile(shouldContinue: () => boolean): Promise<MigrationStats> {
    const migrations: MigrationStats = { timesMs: [], failures: 0 };
    const migrateRepeatedly = async ([vm, first]: [string, GuestLocation]): Promise<void> => {
      let place = first;
      do place = await this.#migrate(vm, place, migrations);
      while (shouldContinue() || !this.hosts.includes(place.host));
      this.places.set(vm, place);
    };
    await Promise.all([...this.places].map(migrateRepeatedly));
    return migrations;
  }

  async #migrate(
    vm: string,
    { host: from, epoch }: GuestLocation,
    migrations: MigrationStats,
  ): Promise<GuestLocation> {
    const others = this.hosts.filter((node) => node !== from);
    const to = others[randomInt(others.length)] ?? '';
    const startedMs = performance.now();
    try {
      const { verified } = await this.#client(from).migrate(vm, { to }, () => {});
      assert(verified === true, `the memory of ${vm} is the same on ${to}`);
      migrations.timesMs.push(performance.now() - startedMs);
      this.#onProgress(`${vm} moved from ${from} to ${to}`);
    } catch (error) {
      if (!(error instanceof DwcpError)) throw error;
      migrations.failures += 1;
      this.#onProgress(`${vm} did not move from ${from} to ${to}: ${error.message}`);
      await until(
        async () => (await this.#client(from).status()).group.leader !== null,
        `${from} knows a leader`,
        SELDOM,
      );
    }
    const host = await this.#onlyHostOf(vm, [from, ...others]);
    return { host, epoch: host === from ? epoch : epoch + 1 };
  }

  /** A VM that runs twice, or nowhere, ends the benchmark. */
  async #onlyHostOf(vm: string, among: readonly string[]): Promise<string> {
    let host = '';
    await until(
      async () => {
        const lists = await Promise.all(
          among.map(async (node) =>
            (await this.#client(node).guests()).map((guest) => ({ ...guest, node })),
          ),
        );
        const copies = lists.flat().filter(({ name }) => name === vm);
        const settled = copies.filter(
          ({ state, migrationId }) => state === 'running' && migrationId === null,
        );
        assert(
          settled.length <= 1,
          `${vm} runs on ${settled.map(({ node }) => node).join(' and ')}`,
        );
        assert(
          copies.every(({ workload }) => workload?.invariantHeld !== false),
          `${vm} is intact`,
        );
        host = settled[0]?.node ?? '';
        return settled.length === 1 && copies.length === 1;
      },
      `${vm} runs on one host`,
      SELDOM,
    );
    return host;
  }
}
