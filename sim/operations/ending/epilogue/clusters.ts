/** A Raft cluster is rebuilt from a backup around a running VM, and then threatens to become two. */
import type { SimHost } from '../../../world/world.ts';
import type { Command, ResultOf } from '../../operator/commands.ts';
import { canCommit, errorTextOf } from '../../operator/hints.ts';
import type { Operator } from '../../operator/operator.ts';
import type { Script } from '../../operator/script.ts';
import { memorySpec } from '../../site/catalog.ts';
import { replaceDirectory } from '../../site/data-directory.ts';
import { changeGroup } from '../../tasks/cluster.ts';
import { demand } from '../demand.ts';
import { isPbft } from '../drills.ts';
import { newDiskPath } from './disks.ts';

const VM = 'web';
/** The restart loop waits 15 s for a returning host to meet the others. */
const MEETING_SECONDS = 17;

/** A recovery raises epochs much further than any number of starts could. */
const RUNS_MAX = 30;

export function* rebuildAndSplit(op: Operator): Script {
  const { site } = op;
  const keeper = op.hostOf(VM);
  if (keeper === undefined || isPbft(op, keeper)) return;
  yield* copyLocalDisk(op);
  for (const { name } of site.vms) if (name !== VM) yield* stop(op, name);
  const { text } = yield* retryUntilSuccess(op, keeper, { type: 'backup' });
  site.isBootstrappedTwice = true;
  yield* rebuild(op, keeper, text);
  yield* restartRestoredVm(op, keeper);
  yield* stop(op, VM);
  const survivor = op.pick(othersOf(op, keeper)) as SimHost;
  yield* retryUntilSuccess(op, survivor, { type: 'confirm', vm: VM });
  yield* retryUntilSuccess(op, survivor, {
    type: 'group',
    change: { type: 'add', host: keeper.name },
  });
  for (const host of site.world.hosts) yield* awaitCommits(op, host);
  if (op.chance(50)) yield* recoverTwice(op, keeper, survivor);
  else yield* returnRemovedHosts(op, survivor);
}

/** Each of two hosts is recovered while the other is off. The first then returns. */
function* recoverTwice(op: Operator, first: SimHost, second: SimHost): Script {
  const switchOn = new Map(othersOf(op, first).map((host) => [host, switchOff(op, host)]));
  yield* recoverAlone(op, first);
  switchOn.set(first, switchOff(op, first));
  switchOn.get(second)?.();
  yield* recoverAlone(op, second);
  switchOn.get(first)?.();
  yield* startAgainAt(op, first);
  op.site.world.sometimes('epilogue: two recoveries met');
}

/** The hosts that a recovery left behind are removed, and return together with their old quorum. */
function* returnRemovedHosts(op: Operator, survivor: SimHost): Script {
  const { agents, world } = op.site;
  const lost = othersOf(op, survivor);
  const switchOn = lost.map((host) => switchOff(op, host));
  agents.withoutPeers.add(survivor);
  op.site.machine(survivor).group = { ...op.site.machine(survivor).group, voters: [], join: true };
  yield* recoverAlone(op, survivor);
  for (const { name: host } of lost)
    yield* changeGroup(op, survivor, { type: 'remove', host, hostIsFenced: true });
  // The links to a removed host stay open a little longer.
  yield* op.sleep(5);
  for (const each of switchOn) each();
  yield* startAgainAt(op, op.pick(lost) as SimHost);
  world.sometimes('epilogue: removed hosts returned', op.members(survivor).length === 1);
}

function* recoverAlone(op: Operator, host: SimHost): Script {
  yield* retryUntilSuccess(op, host, { type: 'recover', isDryRun: false });
  yield* awaitCommits(op, host);
  yield* retryUntilSuccess(op, host, { type: 'confirm', vm: VM });
  yield* retryUntilSuccess(op, host, { type: 'start', vm: VM, host: host.name });
}

/** The VM runs elsewhere, so `one-runner` objects if this start succeeds. */
function* startAgainAt(op: Operator, host: SimHost): Script {
  yield* op.sleep(MEETING_SECONDS);
  op.begin(host, { type: 'start', vm: VM, host: host.name }, () => {});
  yield* op.sleep(2);
}

/** All hosts but `keeper` form a new cluster, whose epochs pass that of its VM. Then it rejoins. */
function* rebuild(op: Operator, keeper: SimHost, backup: string): Script {
  const { site } = op;
  const epoch = op.listed(keeper, VM)?.epoch ?? 0;
  const founders = othersOf(op, keeper);
  site.machine(keeper).stopAgent(0);
  const unlock = site.machine(keeper).lock();
  for (const { host, group } of site.machines)
    site.machine(host).group = {
      ...group,
      voters: founders.map(({ name }) => name),
      consensus: 'raft',
    };
  for (const host of founders) {
    site.machine(host).powerOff(0, false);
    replaceDirectory(site, host, null);
  }
  for (const host of founders) yield* awaitCommits(op, host);
  const at = op.pick(founders) as SimHost;
  yield* retryUntilSuccess(op, at, { type: 'restore', text: backup });
  const vm = 'scratch';
  yield* retryUntilSuccess(op, at, { type: 'define', vm, spec: memorySpec(0) });
  for (let runs = 0; epoch < RUNS_MAX && runs <= epoch; runs += 1) {
    yield* retryUntilSuccess(op, at, { type: 'start', vm, host: at.name });
    yield* retryUntilSuccess(op, at, { type: 'stop', vm, force: true });
  }
  site.machine(keeper).rejoin();
  unlock();
  yield* demand(op, 'recovery', 60, function* () {
    yield* op.sleep(0);
    return op.ownerOf(at, VM) === keeper ? null : `the new cluster lacks ${VM} of ${keeper.name}`;
  });
  site.world.sometimes('epilogue: a host brought its VM to a rebuilt cluster');
}

/** A VM whose local disk has moved both before the backup and after the restore must start again. */
function* restartRestoredVm(op: Operator, at: SimHost): Script {
  const vm = 'files';
  if (!op.site.vms.some(({ name, domain }) => name === vm && domain === undefined)) return;
  yield* retryUntilSuccess(op, at, { type: 'confirm', vm });
  yield* retryUntilSuccess(op, at, { type: 'start', vm });
  const host = yield* copyLocalDisk(op);
  yield* stop(op, vm);
  if (host === undefined) return;
  yield* retryUntilSuccess(op, host, { type: 'start', vm });
  yield* stop(op, vm);
  op.site.world.sometimes('epilogue: a restored VM started after a migration');
}

/** Returns the new host of the VM `files`, if it has moved. */
function* copyLocalDisk(op: Operator): Script<SimHost | undefined> {
  const from = op.hostOf('files');
  const to = from && op.pick(othersOf(op, from));
  if (from === undefined || to === undefined) return undefined;
  const options = { to: to.name, diskChoices: { vda: newDiskPath(op) } };
  return (yield* op.run(from, { type: 'migrate', vm: 'files', options })).ok ? to : undefined;
}

function* stop(op: Operator, vm: string): Script {
  const host = op.hostOf(vm);
  if (host !== undefined) yield* retryUntilSuccess(op, host, { type: 'stop', vm, force: true });
}

/** Repeats the command until it succeeds. */
function* retryUntilSuccess<C extends Command>(
  op: Operator,
  at: SimHost,
  command: C,
): Script<ResultOf<C['type']>> {
  let result: unknown;
  yield* demand(op, 'epilogue', 60, function* () {
    const outcome = yield* op.run(at, command);
    if (!outcome.ok) return `${command.type} fails on ${at.name}: ${errorTextOf(outcome)}`;
    result = outcome.value;
    return null;
  });
  return result as ResultOf<C['type']>;
}

function* awaitCommits(op: Operator, host: SimHost): Script {
  yield* demand(op, 'recovery', 60, function* () {
    return (yield* canCommit(op, host)) ? null : `nothing is committed for ${host.name}`;
  });
}

/** Returns the function that switches the host on again. */
function switchOff({ site }: Operator, host: SimHost): () => void {
  site.machine(host).powerOff(0, false);
  return site.machine(host).lock();
}

function othersOf({ site }: Operator, host: SimHost): readonly SimHost[] {
  return site.world.hosts.filter((other) => other !== host);
}
