/** Changes of the voters and of the engine. */
import type { GroupChange, GroupMember } from '../../../src/api.ts';
import type { Outcome } from '../../../src/util/errors.ts';
import type { SimHost } from '../../world/world.ts';
import { whileFenced } from '../operator/fencing.ts';
import { errorTextOf, withConsent } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';

export function* changeGroup(
  op: Operator,
  at: SimHost,
  change: GroupChange,
): Script<Outcome<readonly GroupMember[]>> {
  return yield* withConsent(op, at, { type: 'group', change });
}

export function* changeEngine(op: Operator): Script {
  const at = op.pick(op.agents);
  if (at === undefined) return;
  const engine = op.status(at)?.consensus?.engine === 'raft' ? 'pbft' : 'raft';
  yield* changeGroup(op, at, { type: 'consensus', engine });
}

/** Adds, replaces or removes a voter, whether or not that is wise, and sometimes while an agent is away. */
export function* changeVoters(op: Operator): Script {
  const at = op.pick(op.agents);
  if (at === undefined) return;
  if (op.chance(25) && op.agents.length === op.site.world.hosts.length) {
    const away = op.pick(op.agents.filter((host) => host !== at));
    if (away !== undefined) op.site.machine(away).stopAgent(op.drawUs(0.5, 3));
    yield* op.sleep(0.3);
  }
  const members = op.members(at);
  const idle = members.filter(({ vms }) => vms.length === 0);
  const voters = idle.filter(({ vote }) => vote === 'yes');
  const leaving = op.pick(op.pick([voters, voters, idle, members]) ?? [])?.host;
  const newcomer = op.pick(members.filter(({ vote }) => vote === 'no'))?.host;
  if (newcomer !== undefined && op.chance(35)) {
    yield* changeGroup(op, at, { type: 'add', host: newcomer });
  } else if (newcomer !== undefined && leaving !== undefined && op.chance(85)) {
    yield* changeGroup(op, at, { type: 'replace', host: leaving, by: newcomer });
  } else if (leaving !== undefined) {
    const asked = op.chance(40) ? op.site.world.hostNamed(leaving) : at;
    yield* changeGroup(op, asked, { type: 'remove', host: leaving });
  }
}

/** Several hosts run `dwcp host leave` at nearly the same time. A slow disk keeps the first change open meanwhile. */
export function* leaveTogether(op: Operator): Script {
  const at = op.pick(op.agents);
  if (at === undefined) return;
  const { world } = op.site;
  const idle = op.members(at).filter(({ host, vote, vms }) => {
    return vote === 'yes' && vms.length === 0 && host !== at.name;
  });
  for (const { host } of idle.slice(0, op.random.between(2, 3))) {
    op.begin(world.hostNamed(host), { type: 'group', change: { type: 'remove', host } }, () => {});
    if (op.chance(50)) yield* op.sleep(0, 0.02);
  }
  yield* op.sleep(0, 0.03);
  at.disk.stall(1);
  world.schedule(world.nowUs + op.drawUs(0, 4), 'heal', at.name, null, () => at.disk.stall(-1));
}

/** Takes a host out. If the error asks for that, the host is fenced first. */
export function* removeHost(op: Operator, at: SimHost, dead: SimHost): Script<Outcome<unknown>> {
  const removed = yield* changeGroup(op, at, { type: 'remove', host: dead.name });
  if (!errorTextOf(removed).includes('--host-is-fenced')) return removed;
  function* removeFenced(): Script<Outcome<unknown>> {
    const isConnected = (): boolean =>
      op.members(at).some(({ host, connected }) => host === dead.name && connected === true);
    for (let polls = 0; polls < 20 && isConnected(); polls += 1) yield* op.sleep(1);
    return yield* changeGroup(op, at, { type: 'remove', host: dead.name, hostIsFenced: true });
  }
  return yield* whileFenced(op, dead, removeFenced());
}
