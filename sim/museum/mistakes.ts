/**
 * One-line mistakes in the code that decides whether a VM runs, planted by `mistakes/<id>.patch`.
 * They measure how good the scenarios are, so a mistake that no seed finds stays in the list. Its
 * patch then names the test that finds it.
 */
import type { Bug } from './bug.ts';

type Stories = Readonly<Record<string, string>>;

function area(name: string, scenario: string, stories: Stories): readonly Bug[] {
  const source = `a one-line mistake in ${name}`;
  return Object.entries(stories).map(([id, story]) => {
    return { id, story, source, scenario, checkers: [] };
  });
}

export const mistakes: readonly Bug[] = [
  ...area('fencing', 'operations', {
    'fencing-command-skipped':
      'The failover target starts the VM without running the fencing command.',
    'failed-fencing-counts': 'A fencing command that failed counts as proof that the host is off.',
    'fencing-command-not-killed':
      'The fencing command goes on after its host came back, and powers off a healthy host.',
    'returned-host-stays-dead':
      'A host that comes back without a restart of its agent still counts as dead.',
  }),
  ...area('start and stop', 'operations', {
    'unrecorded-vm-given-up':
      'A host that lost its records frees the name of a VM that may still run there.',
    'dead-process-not-noted':
      'An agent that finds the process of a VM gone does not note its end, so the VM cannot start.',
    'late-stop-ends-next-run': 'A stop that was held up ends a later run of the VM.',
    'failed-start-keeps-name': 'A start that failed leaves its VM in the log, without a process.',
  }),
  ...area('claims', 'operations', {
    'claim-ignores-named-host': 'A claim that names a dead host takes the VM from another owner.',
    'claim-of-answering-owner': 'A late claim takes a VM from an owner that answers.',
    'undecided-copy-resumed':
      'A claim resumes a frozen copy although the VM may have written to its disks since.',
    'stopped-vm-registered-again':
      'A host that returns registers its old copy of a VM that was claimed and stopped elsewhere.',
  }),
  ...area('plans', 'operations', {
    'stopped-plan-goes-on': 'A plan that was stopped begins further migrations.',
    'plan-retry-not-counted':
      'A plan repeats a failed order under its old number, gets the old answer, and never ends.',
    'refused-step-ordered': 'A plan orders a migration that the rules no longer allow.',
  }),
  ...area('voter changes', 'operations', {
    'live-host-removed-as-fenced':
      'A host with VMs is removed as fenced while it answers, and cannot be removed once it is off.',
    'last-disks-removed': 'The host that has the only disks of a stopped VM is removed.',
    'removed-host-remembered':
      'The log remembers the data directory of a removed host, which can never join again.',
    'host-number-reused': 'Two hosts that join get the same number in the consensus core.',
  }),
  ...area('eras', 'eras', {
    'ended-era-takes-commands':
      'Commands change the state after the last entry of an era, so hosts hand over different states.',
  }),
  ...area('eras', 'operations', {
    'missed-era-not-told': 'A host that missed one change of era is never told of it.',
    'added-voter-keeps-old-start':
      'A PBFT voter that is added again on an emptied data directory is refused as a clone.',
  }),
  ...area('disks', 'operations', {
    'loaded-before-images-closed':
      'The destination commits before its images are durable and closed.',
    'snapshot-not-reported':
      'Only the first images of a run reach the log, so a restart boots the backing file of a snapshot.',
    'aborted-departure-stays':
      'An aborted migration leaves the current images of its source marked as out of date.',
    'last-blocks-not-awaited':
      'The source switches over before the last blocks of a disk have reached the destination.',
  }),
  ...area('the QEMU driver', 'migration', {
    'own-pause-taken-for-operators':
      "The pause for the switchover is noted as an operator's, so an abort leaves the VM paused.",
    'early-cont-not-repeated':
      'A VM stays paused at its destination when QEMU finishes a post-copy by pre-copy.',
  }),
  ...area('the QEMU driver', 'operations', {
    'paused-vm-arrives-running': 'A VM that its operator paused runs after a direct migration.',
    'source-not-frozen':
      'The source QEMU is paused instead of frozen, and resumes by itself when its stream breaks.',
  }),
];

/** The mistakes that seeds are not expected to find. Every other one must be found by seeds. */
export const testOnlyMistakes: ReadonlySet<string> = new Set([
  'undecided-copy-resumed',
  'stopped-vm-registered-again',
  'last-disks-removed',
  'ended-era-takes-commands',
  'aborted-departure-stays',
]);
