/**
 * Checks that a host asks for a VM by fencing, and gets it, only if a fencing command succeeded after the
 * VM last ran on the dead host. That must be its own command, unless its own has failed under Raft.
 * A command may run only with a leader, against a host that has been unreachable for `fencing.afterMs`.
 */
import { FENCING } from '../../operations/site/fencing-device.ts';
import { SECOND_US, type Site } from '../../operations/site/site.ts';
import type { SimHost } from '../../world/world.ts';

/** An agent looks for dead hosts once a second, and may miss a link that was up for less than two. */
const NOTICED_US = 2 * SECOND_US;
/** The required wait, less 1% for clock drift. */
const WAITED_US = FENCING.afterMs * 990;

export function watchFencing({ journal, world, agents }: Site): void {
  /** All keyed by the names of a host and its peer. */
  const upSinceUs = new Map<string, number>();
  const downSinceUs = new Map<string, number>();
  const fencedAtUs = new Map<string, number>();
  const failed = new Set<string>();
  journal.on('agentStarted', (host) => {
    for (const { name } of world.hosts) upSinceUs.delete(`${host.name} ${name}`);
  });
  journal.on('event', (host, { event }) => {
    if (event.type !== 'peerUp' && event.type !== 'peerDown') return;
    const pair = `${host.name} ${event.peer}`;
    if (event.type === 'peerUp') return void upSinceUs.set(pair, world.nowUs);
    const isNoticed = world.nowUs - (upSinceUs.get(pair) ?? world.nowUs) >= NOTICED_US;
    if (isNoticed) downSinceUs.set(pair, world.nowUs);
    upSinceUs.delete(pair);
  });
  journal.on('fencing', (host, { target, stage }) => {
    const pair = `${host.name} ${target.name}`;
    const group = agents.node(host)?.ownership.group();
    if (stage === 'succeeded') fencedAtUs.set(pair, world.nowUs);
    if (stage === 'failed') failed.add(pair);
    if (stage !== 'begun') return;
    if (group?.leader === null)
      world.violate(
        'fenced-first',
        `${host.name} fences ${target.name}, and may itself be cut off`,
      );
    const isLinked = agents.node(host)?.view.links.has(target.name) === true;
    if (host !== target && !isLinked && world.nowUs - (downSinceUs.get(pair) ?? 0) >= WAITED_US)
      return;
    world.violate('fenced-first', `${host.name} fences ${target.name}, which it has just heard`);
  });
  const judge = (claimant: SimHost, vm: string, from: string, isRaft: boolean): void => {
    const lastRun = agents.log.starts.findLast((start) => start.vm === vm && start.host === from);
    const hasFenced = (host: string): boolean =>
      (fencedAtUs.get(`${host} ${from}`) ?? -1) >= (lastRun?.atUs ?? 0);
    if (hasFenced(claimant.name)) return;
    const mayTrust = isRaft && failed.has(`${claimant.name} ${from}`);
    if (mayTrust && world.hosts.some(({ name }) => hasFenced(name))) return;
    world.violate('fenced-first', `${claimant.name} claimed ${vm} without having fenced ${from}`);
  };
  const isRaft = (host: SimHost): boolean =>
    agents.node(host)?.ownership.group().consensus?.engine === 'raft';
  /** The claims that were proposed under Raft, by claimant, VM and the epoch that they create. */
  const trusting = new Set<string>();
  journal.on('proposed', (claimant, { command }) => {
    if (command.type !== 'claim' || command.operator !== 'fencing') return;
    const { vm, epoch } = command;
    if (isRaft(claimant)) trusting.add(`${claimant.name} ${vm} ${epoch + 1}`);
    const entry = agents.node(claimant)?.ownership.get(vm);
    // A claim is conditional on its epoch, so one that was overtaken takes nothing.
    if (entry?.epoch === epoch) judge(claimant, vm, entry.owner, isRaft(claimant));
  });
  /** Only the first host to apply a claim counts, because the others may do so much later. */
  const applied = new Set<string>();
  journal.on('entry', (_, { vm, now }) => {
    if (now?.by.type !== 'claimed' || now.by.operator !== 'fencing') return;
    const claim = `${now.owner} ${vm} ${now.epoch}`;
    if (applied.has(claim)) return;
    applied.add(claim);
    judge(world.hostNamed(now.owner), vm, now.by.from, trusting.has(claim));
  });
}
