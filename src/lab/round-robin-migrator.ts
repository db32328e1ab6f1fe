/** Migrates VMs from host to host in a circle, for the web UI demo and for endurance runs. */
import { setTimeout as delay } from 'node:timers/promises';
import type { AdminClient } from '../agent/admin-client.ts';
import type { MigrateOptions, MigrationReceipt } from '../api.ts';
import { assert } from '../util/assert.ts';
import { DwcpError } from '../util/errors.ts';
import type { DemoCluster } from './cluster.ts';

const CLUSTER_READY_TIMEOUT_MS = 60_000;
const POLL_INTERVAL_MS = 100;

export class RoundRobinMigrator {
  readonly #clients: DemoCluster['clients'];

  constructor({ clients }: DemoCluster) {
    this.#clients = clients;
  }

  client(host: string): AdminClient {
    const client = this.#clients.get(host);
    assert(client !== undefined, `${host} is a host of the cluster`);
    return client;
  }

  /**
   * Starts a test VM once its host knows the cluster's leader and all links are up. After a minute
   * it tries anyway, so that the error says what is missing.
   */
  async startVmWhenReady(vm: string, host: string, guestOptions: object): Promise<void> {
    const deadlineMs = performance.now() + CLUSTER_READY_TIMEOUT_MS;
    while (performance.now() < deadlineMs) {
      const { group, peers } = await this.client(host).status();
      if (group.leader !== null && peers.every(({ connected }) => connected)) break;
      await delay(POLL_INTERVAL_MS);
    }
    await this.client(host).startGuest('memory', vm, guestOptions);
  }

  /** Migrates the VM from its current host to the next one. */
  async migrateToNextHost(
    vm: string,
    options: Omit<MigrateOptions, 'to'> = {},
  ): Promise<MigrationReceipt> {
    const hosts = [...this.#clients.keys()];
    for (const [at, host] of hosts.entries()) {
      const guests = await this.client(host).guests();
      if (!guests.some(({ name, state }) => name === vm && state === 'running')) continue;
      const to = hosts[(at + 1) % hosts.length] ?? host;
      return this.client(host).migrate(vm, { ...options, to }, () => {});
    }
    throw new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" is not running on any host`, {
      hint: 'It may be migrating. Try again in a moment.',
    });
  }
}
