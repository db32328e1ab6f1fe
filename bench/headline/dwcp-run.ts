/** One `dwcp migrate` or `dwcp host drain`, with default settings. */
import type { MigrationReceipt } from '../../src/api.ts';
import { assert } from '../../src/util/assert.ts';
import { assertVerified } from '../migration/receipt.ts';
import type { SavedGuest } from './guests/saved-guest.ts';
import { measure } from './measurement.ts';
import { observe, type Run, type Stage, withGuests } from './stage.ts';
import type { Command } from './stopwatch.ts';
import { DEFAULT } from './tunings.ts';

/** A drain may use both other hosts, or finds the third drained already. */
export type Order = 'migrate' | 'drain' | 'drain to one host';

export async function runDwcp(stage: Stage, order: Order): Promise<Run> {
  const { site, link, guests } = stage;
  const { lab, source, destination, third } = site;
  await site.setCongestion(DEFAULT.congestion);
  if (link.bitsPerSec > 0) await site.restartAgents();
  const destinations = order === 'drain' ? [destination, third] : [destination];
  const names = guests.map(({ name }) => name);
  return await withAdoptedGuests(stage, async () => {
    const client = lab.client(source.name);
    if (order === 'drain to one host') await client.setDrained(third.name, true);
    const earlier = new Set((await client.migrations()).map(({ migrationId }) => migrationId));
    const observed = await observe(stage, destinations, () =>
      measure(site, destinations, names, [commandOf(stage, order)]),
    );
    assert(observed !== null, 'dwcp is never cut off');
    const { fault, ...run } = observed;
    assert(fault === null, `the guest is what it was: ${fault}`);
    const all = (await client.migrations()).flatMap(({ migrationId, receipt }) =>
      earlier.has(migrationId) ? [] : (receipt ?? []),
    );
    return { ...run, receipts: guests.map((guest) => checkedReceipt(guest, all)) };
  });
}

/** Runs `work` while the guests are VMs of the cluster. Afterwards no host is drained. */
export function withAdoptedGuests<T>(stage: Stage, work: () => Promise<T>): Promise<T> {
  const { site, guests } = stage;
  const { lab, source } = site;
  return withGuests(stage, async () => {
    try {
      for (const { name } of guests) await lab.dwcp(source.name, 'vm', 'adopt', '--libvirt', name);
      return await work();
    } finally {
      for (const host of lab.hosts) {
        const client = lab.client(host.name);
        for (const { name } of await client.guests()) await client.releaseGuest(name);
        await client.setDrained(host.name, false);
      }
      await lab.settled();
    }
  });
}

function commandOf({ site, guests }: Stage, order: Order): Command {
  if (order !== 'migrate') return ['dwcp', 'host', 'drain', site.source.name];
  const [guest] = guests;
  assert(guest !== undefined && guests.length === 1, 'one guest migrates');
  const disks = guest.disk?.isLocal ? ['--disks', 'copy'] : [];
  return ['dwcp', 'migrate', guest.name, '--to', site.destination.name, ...disks];
}

function checkedReceipt(guest: SavedGuest, all: readonly MigrationReceipt[]): MigrationReceipt {
  const receipt = all.find((each) => each.guest === guest.name);
  assert(receipt !== undefined, `the source has a receipt for ${guest.name}`);
  assertVerified(receipt, guest.dataPath);
  assert(receipt.disks.length === (guest.disk?.isLocal ? 1 : 0), 'only a local disk was copied');
  return receipt;
}
