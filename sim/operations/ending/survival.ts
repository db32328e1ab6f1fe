/** The column FAILOVER must foretell what a power cut does, also after the cluster has changed. */
import { vmsAwaitingRestart } from '../../../src/protocols/vms/restart/waiting.ts';
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { SECOND_US } from '../site/site.ts';
import { protectionOf } from '../tasks/leases.ts';
import { demand, holds } from './demand.ts';

/** Makes some hosts unfit for the VM, and returns the script that undoes that. */
type Change = (op: Operator, entry: CatalogVm, others: readonly SimHost[]) => Script<() => Script>;

const CHECKER = 'survival';
const OFF_US = 300 * SECOND_US;
/** For one rehearsal that has just missed the change, and the next. */
const CURRENT_WITHIN_SECONDS = 12;
const FAILOVER_SECONDS = 15;

const CHANGES: readonly Change[] = [
  function* bridgesGoDown(op, _, others) {
    const guests = others.filter(() => op.chance(70)).map((host) => op.site.agents.guests(host));
    for (const each of guests) each.hasBridge = false;
    yield* op.sleep(0);
    return function* () {
      for (const each of guests) each.hasBridge = true;
      yield* op.sleep(0);
    };
  },
  function* ruleIsAdded(op, { name: vm, rules }, [at]) {
    // The rule only gets stricter, because the checker of rules knows only the catalog's.
    const racks = [...(rules.requires['rack'] ?? ['even', 'odd']), 'none'];
    const requires = { rack: [op.pick(racks) as string] };
    yield* op.run(at as SimHost, { type: 'setRules', vm, rules: { ...rules, requires } });
    return function* () {
      yield* op.run(at as SimHost, { type: 'setRules', vm, rules });
    };
  },
];

export function* survivalDrill(op: Operator): Script {
  const { site } = op;
  const entry = op.pick(site.vms);
  const host = entry && op.hostOf(entry.name);
  const others = op.agents.filter((other) => other !== host);
  if (!entry || !host || others.length === 0) return;
  const { name: vm } = entry;
  const nodes = () => others.flatMap((other) => site.agents.node(other) ?? []);
  const listed = () => nodes().flatMap(({ vms, members }) => vms.survivalOf([vm], members()));
  const undo = yield* (op.pick(CHANGES) as Change)(op, entry, others);
  yield* op.sleep(CURRENT_WITHIN_SECONDS);
  const promises = listed();
  const isAboutHosts = promises.every(
    ({ by, riskCause }) => by === 'lease' && (riskCause ?? 'noHost') === 'noHost',
  );
  if (!isAboutHosts) return yield* undo();
  const summaries = new Set(promises.map(({ summary }) => summary));
  if (summaries.size > 1 || promises.some(({ isCheckDue }) => isCheckDue))
    site.world.violate(CHECKER, `the hosts list ${vm} as: ${[...summaries].join('; ')}`);
  const wouldSurvive = promises.every((each) => each.wouldSurvive);
  const lease = nodes()[0]?.log.machine.hostLeases.covering(vm);
  const expirySeconds = Math.max(protectionOf(op).expirySeconds, (lease?.expiryMs ?? 0) / 900);
  const runs = (): boolean => site.copies.of(vm).some(({ process }) => process.isExecuting);
  const isNamed = (): boolean =>
    nodes().every(({ vms, view }) =>
      vmsAwaitingRestart(vms.knowledge, view.restartErrorByVm).some((each) => each.vm === vm),
    );
  const brokenPromise = (): string | null => {
    if (runs() !== wouldSurvive)
      return `${vm} was listed as "${[...summaries]}", and ${runs() ? 'runs' : 'stays off'}`;
    return wouldSurvive || isNamed() ? null : `${vm} stays off, and no status says why`;
  };
  site.machine(host).powerOff(OFF_US, true);
  yield* demand(op, CHECKER, expirySeconds + FAILOVER_SECONDS, holds(op, brokenPromise));
  site.world.sometimes('a VM that no host would run was listed at risk', !wouldSurvive);
  yield* undo();
  const staysOff = (): string | null => (runs() ? null : `${vm} stays off without its obstacle`);
  if (wouldSurvive || entry.rules.requires['rack'] === undefined)
    yield* demand(op, CHECKER, FAILOVER_SECONDS, holds(op, staysOff));
  site.machine(host).endOutageEarly();
}
