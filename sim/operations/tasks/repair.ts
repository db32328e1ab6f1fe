/** Brings a host back into the cluster as the manual says: after its removal, or after it lost its data directory. */
import type { SimHost } from '../../world/world.ts';
import { canCommit, errorTextOf } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { replaceDirectory } from '../site/data-directory.ts';
import { changeGroup, removeHost } from './cluster.ts';

export function* repairAnyHost(op: Operator): Script {
  const at = op.pick(op.agents);
  if (at === undefined) return;
  const host = op.pick(op.site.world.hosts.filter((each) => needsRepair(op, at, each)));
  if (host !== undefined && (yield* canCommit(op, at))) yield* repair(op, at, host);
}

export function needsRepair(op: Operator, at: SimHost, host: SimHost): boolean {
  return host !== at && (mustRejoin(op, at, host) || !isMember(op, at, host));
}

/** The cluster has just committed for `at`. Returns null once it commits for `host` too, and otherwise the obstacle. */
export function* repair(op: Operator, at: SimHost, host: SimHost): Script<string | null> {
  const machine = op.site.machine(host);
  const engine = op.status(at)?.consensus?.engine ?? 'raft';
  if (isMember(op, at, host)) {
    if (machine.exit === null && (yield* isRepaired(op, host))) return null;
    if (!mustRejoin(op, at, host)) return `nothing is committed for ${host.name}`;
    if (engine === 'raft') {
      const removed = yield* removeHost(op, at, host);
      if (!removed.ok) return errorTextOf(removed);
    } else if (machine.exit !== null) replaceDirectory(op.site, host, null);
  }
  if (!isMember(op, at, host)) {
    const voters = op.status(at)?.voters ?? [host.name];
    if (voters.includes(host.name)) return `${host.name} is removed and still votes`;
    machine.group = { ...machine.group, voters, consensus: engine };
    // The manual has the operator end the VMs of a removed host, because it may never hear of its removal.
    machine.powerOff(0, false);
    replaceDirectory(op.site, host, null);
  }
  yield* op.sleep(4);
  if (engine === 'pbft') {
    const added = yield* changeGroup(op, at, { type: 'add', host: host.name });
    if (!added.ok) return errorTextOf(added);
  }
  return (yield* isRepaired(op, host)) ? null : `${host.name} has not joined`;
}

function* isRepaired(op: Operator, host: SimHost): Script<boolean> {
  if (!(yield* canCommit(op, host))) return false;
  op.site.machine(host).hasLostRecords = false;
  return true;
}

/** A voter trusts only the voters that it knows, so it cannot catch up once all of them are replaced. */
function mustRejoin(op: Operator, at: SimHost, host: SimHost): boolean {
  if (op.site.machine(host).hasLostRecords) return true;
  const [own, current] = [op.status(host), op.status(at)];
  if (own?.leader !== null || !own.voters.includes(host.name)) return false;
  return current?.voters.filter((voter) => own.voters.includes(voter)).join() === host.name;
}

function isMember(op: Operator, at: SimHost, { name }: SimHost): boolean {
  return op.members(at).some(({ host }) => host === name);
}
