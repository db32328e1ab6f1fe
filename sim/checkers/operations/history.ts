/** Checks the cluster's history against the VMs' processes, and against their changes of owner. */
import type { ClusterEvent } from '../../../src/ports/events.ts';
import type { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import type { Site } from '../../operations/site/site.ts';

const KINDS_BY_ORIGIN = { migrated: ['migration'], claimed: ['failover', 'claim'] };
const KINDS_WITH_PROCESS = ['start', 'pause', 'resume', 'kill'];
const OBSERVED_KINDS = ['pause', 'resume', 'kill', 'quorumLoss', 'hostDown', 'hostUp'];

export function watchHistory(site: Site): void {
  const { journal, world } = site;
  const processes = new Set<string>();
  journal.on('copyStarted', (host, { copy }) =>
    processes.add(`${copy.process.vm} on ${host.name}`),
  );
  const shutDownHosts = new Set<string>();
  journal.on('asked', (host, { call }) => {
    if (call.command.type === 'prepareShutdown') shutDownHosts.add(host.name);
  });
  const hasGoneDown = (host: string): boolean =>
    shutDownHosts.has(host) || site.machine(world.hostNamed(host)).powerLosses > 0;
  journal.on('agentStarted', (_, { node: { log, events } }) => {
    let checkedId = 0;
    events.onAdded(() => {
      for (const event of events.list({ after: checkedId })) {
        const flaw =
          flawOf(event, log.machine, processes) ?? flawOfOutage(event, log.machine, hasGoneDown);
        if (flaw !== null) world.violate('history', `${flaw}: ${JSON.stringify(event)}`);
      }
      checkedId = events.lastId;
    });
    log.ownershipListeners.push((vm) => {
      if (!isOwnerExplained(vm, log.machine))
        world.violate('history', `no event explains ${JSON.stringify(log.machine.get(vm))}`);
    });
  });
}

function flawOf(
  event: ClusterEvent,
  state: OwnershipMachine,
  processes: ReadonlySet<string>,
): string | null {
  const { id, kind, vm, host, epoch } = event;
  if (vm === null || event.result !== 'done' || epoch === 0) return null;
  if (KINDS_WITH_PROCESS.includes(kind) && !processes.has(`${vm} on ${host}`))
    return 'the VM never ran there';
  // These may be recorded long afterwards, and a run may have many.
  if (kind === 'pause' || kind === 'resume') return null;
  const { lastEpoch = 0, lastOwner = '' } = state.histories.get(vm) ?? {};
  if (epoch > lastEpoch || (epoch === lastEpoch && kind !== 'stop' && host !== lastOwner))
    return 'the VM never had that owner';
  const isRepeat = (other: ClusterEvent): boolean =>
    other.id < id &&
    (['kind', 'result', 'epoch', 'via', 'by', 'reason'] as const).every(
      (key) => other[key] === event[key],
    );
  return state.events.about({ vm }).some(isRepeat) ? 'it is recorded twice' : null;
}

function flawOfOutage(
  event: ClusterEvent,
  state: OwnershipMachine,
  hasGoneDown: (host: string) => boolean,
): string | null {
  const { id, kind, host, atMs, reason } = event;
  if (host && /with its host|lost power|shut down in good/.test(reason ?? '') && !hasGoneDown(host))
    return 'the host stayed up';
  const earlier = state.events.about(event).filter((other) => other.id < id);
  const isRepeat = earlier.some((other) => other.kind === kind && other.atMs === atMs);
  if (isRepeat && OBSERVED_KINDS.includes(kind)) return 'it is recorded twice';
  const last = earlier.findLast((other) => other.kind === 'hostDown' || other.kind === 'hostUp');
  return last?.kind === kind ? 'the host had done that already' : null;
}

/** Before the history began, and across a forced recovery, an owner has no event. */
function isOwnerExplained(vm: string, state: OwnershipMachine): boolean {
  const entry = state.get(vm);
  if (entry === null || entry.by.type === 'registered') return true;
  const events = state.events.about({ vm });
  const wasRecorded = events.some(
    ({ kind, epoch }) => kind === 'start' && epoch === entry.epoch - 1,
  );
  if (!wasRecorded || state.events.about({}).some(({ kind }) => kind === 'recovery')) return true;
  const { from, type } = entry.by;
  return events.some(
    (event) =>
      KINDS_BY_ORIGIN[type].includes(event.kind) &&
      event.result === 'done' &&
      event.epoch === entry.epoch &&
      event.from === from &&
      event.host === entry.owner,
  );
}
