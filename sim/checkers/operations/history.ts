/** Checks the cluster's history against the VMs' processes, and against their changes of owner. */
import type { ClusterEvent } from '../../../src/ports/events.ts';
import type { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import type { Site } from '../../operations/site/site.ts';

const KINDS_BY_ORIGIN = { migrated: ['migration'], claimed: ['failover', 'claim'] };

export function watchHistory({ journal, world }: Site): void {
  const processes = new Set<string>();
  journal.on('copyStarted', (host, { copy }) =>
    processes.add(`${copy.process.vm} on ${host.name}`),
  );
  journal.on('agentStarted', (_, { node: { log, events } }) => {
    let checkedId = 0;
    events.onAdded(() => {
      for (const event of events.list({ after: checkedId })) {
        const flaw = flawOf(event, log.machine, processes);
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
  if (kind === 'start' && !processes.has(`${vm} on ${host}`)) return 'the VM never ran there';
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
