/** Checks that the log and the hosts' image records keep up with the images that VMs write to. */
import { imageRecordsOf } from '../../hypervisor/disk/records.ts';
import type { Copy } from '../../operations/journal.ts';
import { SECOND_US, type Site } from '../../operations/site/site.ts';
import type { SimHost } from '../../world/world.ts';

/** The manual promises a second. A QEMU that stalls cannot be asked meanwhile. */
const REPORTED_WITHIN_US = { healthy: 2.5 * SECOND_US, stalling: 40 * SECOND_US };
/** Counted in steps of the agent's own time, which does not advance while the agent is paused. */
const POLL_US = 250_000;

/** A snapshot is sent to the log promptly, also during a migration. */
export function watchImageReports({ journal, world, copies, features, agents }: Site): void {
  const withinUs = REPORTED_WITHIN_US[features.has('qemuFaults') ? 'stalling' : 'healthy'];
  const reported = new Set<string>();
  /** An agent sends one report of a VM at a time, and that waits for a quorum. */
  const waiting = new Set<string>();
  const keyOf = (host: SimHost, vm: string): string => `${host.name} ${host.incarnation} ${vm}`;
  journal.on('proposed', (host, { command }) => {
    if (command.type !== 'ran') return;
    waiting.add(keyOf(host, command.vm));
    for (const { file, backingFiles } of command.images)
      for (const each of [file, ...backingFiles]) reported.add(each);
  });
  journal.on(
    'decided',
    (host, { command }) => command.type === 'ran' && waiting.delete(keyOf(host, command.vm)),
  );
  const poll = (copy: Copy, file: string, waitedUs: number): void => {
    const { vm, simHost: host, isExecuting, isAlive, isStalled } = copy.process;
    if (reported.has(file) || !isAlive) return;
    if (waitedUs > withinUs)
      return world.violate('host/reports-images', `${host.name} does not report ${file}`);
    const hasQuorum =
      agents.node(host)?.ownership.hasCaughtUp?.() === true && !waiting.has(keyOf(host, vm));
    const couldReport = isExecuting && !isStalled && copies.isListed(copy) && hasQuorum;
    host.after(POLL_US, 'look', () => poll(copy, file, couldReport ? waitedUs + POLL_US : 0));
  };
  journal.on('snapshot', (host, { vm, file }) => {
    const copy = copies.of(vm).find(({ process }) => process.isExecuting);
    if (copy !== undefined && host.up) poll(copy, file, 0);
  });
}

/** An image that a VM leaves behind is marked stale before the destination commits. */
export function watchImageRecords({ journal, world, copies, agents, damaged }: Site): void {
  journal.on('proposed', (host, { command }) => {
    if (command.type !== 'commit') return;
    const entry = agents.node(host)?.ownership.get(command.vm);
    if (entry?.migration?.migrationId !== command.migrationId) return;
    const on = (name: string): Copy | undefined =>
      copies.of(command.vm).findLast(({ process }) => process.host === name);
    const [source, destination] = [on(entry.owner), on(host.name)];
    // A source that is no longer frozen has learned of an abort, so this commit will be refused.
    if (!source?.process.isFrozen || destination === undefined) return;
    const { simHost, block } = source.process;
    if (source.isForgotten || damaged.has(simHost)) return;
    const unmarked = block.images
      .filter((image) => !destination.process.block.images.includes(image))
      .find(({ path }) => imageRecordsOf(simHost).recordsOfFiles([path])[0]?.state !== 'left');
    if (unmarked === undefined) return;
    world.violate(
      'host/marks-images',
      `${host.name} commits, and ${simHost.name} has not marked ${unmarked.path} stale`,
    );
  });
}
