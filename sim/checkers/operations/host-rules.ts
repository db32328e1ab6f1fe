/**
 * Checks what a host asks of the log and what it boots, at the moment it does so. The log or another
 * host often refuses a wrong step, which would hide it from the checkers of outcomes.
 */
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { isFailoverOperator } from '../../../src/protocols/ownership/host-leases.ts';
import type { Call } from '../../operations/operator/commands.ts';
import type { Site } from '../../operations/site/site.ts';
import type { SimHost } from '../../world/world.ts';

type Proposal<T> = Extract<OwnershipCommand, { readonly type: T }>;

export function watchHostRules(site: Site): void {
  const { journal, world } = site;
  const open = new Set<Call>();
  const judge = (rule: string, host: SimHost, finding: string | null): void => {
    if (finding !== null) world.violate(`host/${rule}`, `${host.name} ${finding}`);
  };
  journal.on('asked', (_, { call }) => open.add(call));
  journal.on('answered', (_, { call }) => open.delete(call));
  journal.on('proposed', (host, { command }) => {
    // With epoch 0, the command only asks who owns the VM.
    if (command.type === 'unregister' && command.epoch > 0)
      judge('gone-first', host, stillRuns(site, host, command));
    if (command.type === 'dismiss' || (command.type === 'setRole' && command.role === 'learner'))
      judge('keeps-quorum', host, risksQuorum(site, host, command));
    if (command.type !== 'claim') return;
    judge('no-old-copy', host, revivesCopy(site, host, command));
    if (!isFailoverOperator(command.operator))
      judge('claims-as-told', host, exceedsOrders(site, host, command, [...open]));
  });
  journal.on('booting', (host, { vm }) => judge('owner-first', host, lacksEpoch(site, host, vm)));
}

function stillRuns(
  { copies }: Site,
  host: SimHost,
  { vm, epoch }: Proposal<'unregister'>,
): string | null {
  const runs = copies
    .on(host)
    .some(({ process }) => process.vm === vm && process.epoch === epoch && process.isExecuting);
  return runs ? `gives up ${vm}, which still runs there` : null;
}

/** Only the frozen source of a migration may be on a host that claims its VM. */
function revivesCopy({ agents }: Site, host: SimHost, { vm }: Proposal<'claim'>): string | null {
  const view = agents.node(host)?.view;
  const hasCopy = view?.unresponsivePidByVm.has(vm) || view?.guests.get(vm)?.migrationId === null;
  return hasCopy ? `claims ${vm}, and still has an old process of it` : null;
}

function exceedsOrders(
  { agents }: Site,
  host: SimHost,
  { vm }: Proposal<'claim'>,
  calls: readonly Call[],
): string | null {
  const node = agents.node(host);
  const entry = node?.ownership.get(vm);
  if (!node || !entry) return null;
  const { owner, by } = entry;
  const isTold = calls.some(({ host: at, command }) => {
    return (
      at === host &&
      command.type === 'claim' &&
      command.vm === vm &&
      (command.from ?? owner) === owner
    );
  });
  if (!isTold) return `claims ${vm} from ${owner}, which no operator has named`;
  // A destination that could not resume the VM gives it back while it answers.
  const isSource = by.type === 'migrated' && by.from === host.name;
  return node.view.links.has(owner) && !isSource
    ? `claims ${vm} from ${owner}, which answers`
    : null;
}

function risksQuorum(
  { agents }: Site,
  host: SimHost,
  command: Proposal<'dismiss' | 'setRole'>,
): string | null {
  const node = agents.node(host);
  if (node === null) return null;
  const { machine } = node.log;
  const isReached = (name: string): boolean =>
    node.members().some((each) => each.host === name && each.connected !== false);
  const [added, removed] =
    command.type === 'setRole' ? [[command.host], command.replaces] : [[], command];
  if (!added.every(isReached)) return `gives a vote to ${command.host}, which it cannot reach`;
  if (
    removed?.isFenced &&
    isReached(removed.host) &&
    machine.vmsOwnedOrArrivingOn(removed.host).length > 0
  )
    return `removes ${removed.host} as fenced, which answers and has VMs`;
  const voters = [
    ...new Set([...machine.hosts.voters().filter((each) => each !== removed?.host), ...added]),
  ];
  if (2 * voters.filter(isReached).length > voters.length) return null;
  return `asks for the voters ${voters.join(', ')}, of which it reaches no quorum`;
}

function lacksEpoch({ agents }: Site, host: SimHost, vm: string): string | null {
  const node = agents.node(host);
  // A domain may be started before it is adopted.
  if (!node?.vms.knowledge.isDefined(vm)) return null;
  const entry = node.ownership.get(vm);
  if (entry?.owner !== host.name || entry.migration !== null)
    return `boots ${vm}, whose entry is ${JSON.stringify(entry)}`;
  const hasRun = node.ownership.history(vm)?.ranEpoch === entry.epoch;
  return hasRun ? `boots ${vm} a second time in epoch ${entry.epoch}` : null;
}
