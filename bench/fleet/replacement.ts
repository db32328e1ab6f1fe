/**
 * Kills and replaces the initial voters one after the other, the leader first, while VMs are being
 * migrated.
 */
import type { AdminClient } from '../../src/agent/admin-client.ts';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { DwcpError } from '../../src/util/errors.ts';
import type { BenchResult } from '../document.ts';
import { sideResult } from '../harness.ts';
import { atMost } from '../statistics.ts';
import { SELDOM, until } from '../until.ts';
import type { MigratingGuests } from './migrating-guests.ts';

type Client = (node: string) => AdminClient;

export async function measureReplacements(
  cluster: DemoCluster,
  client: Client,
  guests: MigratingGuests,
): Promise<BenchResult> {
  const { voters, leader } = (await client('host-0').status()).group;
  const targets = guests.hosts.filter((host) => !voters.includes(host));
  const victims = voters
    .toSorted((a, b) => Number(b === leader) - Number(a === leader))
    .slice(0, targets.length);
  guests.hosts = guests.hosts.filter((host) => !victims.includes(host));
  await guests.migrateWhile(() => false);
  const timesMs: number[] = [];
  let isReplacing = true;
  const replaceAll = async (): Promise<void> => {
    for (const [at, host] of victims.entries()) {
      await cluster.crash(host);
      timesMs.push(await replace(host, targets[at] ?? '', client));
    }
  };
  const [migrations] = await Promise.all([
    guests.migrateWhile(() => isReplacing),
    replaceAll().finally(() => {
      isReplacing = false;
    }),
  ]);
  const name = `a killed voter replaced, from the command until its replacement votes; meanwhile ${migrations.timesMs.length} moves, and ${migrations.failures} refused or failed`;
  const result = sideResult(name, 'ms', false, timesMs);
  const lost = await lostWrites(client, guests);
  return {
    ...result,
    targets: [atMost('lost writes', 0, lost)],
  };
}

/**
 * Times one replacement. The election after a leader's death is excluded, because the command is
 * refused until there is a leader.
 */
async function replace(host: string, by: string, client: Client): Promise<number> {
  await until(
    async () => ![null, host].includes((await client(by).status()).group.leader),
    'a living host leads',
    SELDOM,
  );
  const startedMs = performance.now();
  await until(
    async () => {
      // On a busy machine the cluster may lose its leader again. Retry as an operator would, with the
      // timer still running.
      await client(by)
        .changeGroup({ type: 'replace', host, by })
        .catch((error: unknown) => {
          if (!(error instanceof DwcpError)) throw error;
        });
      const { voters } = (await client(by).status()).group;
      return voters.includes(by) && !voters.includes(host);
    },
    `${by} has the vote of ${host}`,
    SELDOM,
  );
  return performance.now() - startedMs;
}

/**
 * Counts the VMs whose owner or epoch, on any host, differs from what their migrations should have
 * produced.
 */
async function lostWrites(client: Client, { hosts, places }: MigratingGuests): Promise<number> {
  const statuses = () => Promise.all(hosts.map((host) => client(host).status()));
  const newest = Math.max(...(await statuses()).map(({ group }) => group.appliedIndex));
  await until(
    async () => (await statuses()).every(({ group }) => group.appliedIndex >= newest),
    'all hosts have applied the log',
    SELDOM,
  );
  const logs = await statuses();
  return [...places].filter(
    ([vm, { host, epoch }]) =>
      !logs.every(({ owners }) =>
        owners.some((each) => each.vm === vm && each.owner === host && each.epoch === epoch),
      ),
  ).length;
}
