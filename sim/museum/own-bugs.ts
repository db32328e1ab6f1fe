/**
 * Bugs that dwcp itself once had. Each patch reverts every layer of the fix, so that the bug
 * returns.
 */
import type { Bug } from './bug.ts';

const RELEASE = { source: 'dwcp release 35eca741', scenario: 'operations' };

export const ownBugs: readonly Bug[] = [
  {
    id: 'claim-wakes-outdated-copy',
    story:
      'Only memory remembers that a VM ran at its destination, so a claim resumes a frozen copy that is older than the disk.',
    ...RELEASE,
    checkers: ['last-write'],
  },
  {
    id: 'late-claim-kills-restarted-vm',
    story:
      'A claim names no host, so a second operator takes the restarted VM from its healthy owner.',
    ...RELEASE,
    checkers: ['healthy-vms', 'one-runner', 'mishap'],
  },
  {
    id: 'stale-shared-volume-restarted',
    story:
      'The log does not know that a disk was copied off a shared volume, and a restart boots the volume that the VM left.',
    ...RELEASE,
    checkers: ['last-write'],
  },
  {
    id: 'definition-never-follows',
    story:
      'A definition keeps its first files, so a restart boots the backing file of a snapshot, or misses a disk that moved.',
    ...RELEASE,
    checkers: ['last-write', 'way-out'],
  },
  {
    id: 'emptied-directory-second-copy',
    story:
      'An agent that lost its records takes a VM that it does not list for off, and starts a second copy.',
    ...RELEASE,
    checkers: ['one-runner'],
  },
  {
    id: 'failed-start-leaves-vm-running',
    story:
      'A start that cannot record its process leaves it running, and frees the name of the VM.',
    ...RELEASE,
    checkers: ['one-runner', 'custody'],
  },
  {
    id: 'site-shutdown-strands-vm',
    story:
      'The record of a migrated VM goes before the log knows of its end, and then the VM can be neither started nor stopped.',
    ...RELEASE,
    checkers: ['way-out', 'custody'],
  },
  {
    id: 'removed-voters-take-the-majority',
    story: 'A removed voter halts while Raft still needs its vote, and the cluster stops for ever.',
    ...RELEASE,
    checkers: ['quorum-commits'],
  },
  {
    id: 'returning-host-keeps-its-copy',
    story:
      'A host that hung, or was removed meanwhile, keeps its old copy of a VM that has run elsewhere.',
    ...RELEASE,
    checkers: ['exits', 'last-write', 'one-runner'],
  },
  {
    id: 'second-bootstrap-mixes',
    story:
      'Reinstalled voters bootstrap again under the same cluster id, and one index of the log holds two states.',
    ...RELEASE,
    checkers: ['same-state'],
  },
  {
    id: 'silent-source-stays-paused',
    story:
      'A source QEMU that is silent for seconds after a failed migration is not asked again, and its VM stays paused.',
    source: 'dwcp before fbdb7147',
    scenario: 'migration',
    checkers: ['qmp-queue', 'given-up', 'progress'],
  },
  {
    id: 'silent-qemu-given-up',
    story:
      'A VM stays paused when its QEMU is silent for a minute after a failed migration, behind the commit, or as its agent returns.',
    source: 'dwcp before 2887cc7c',
    scenario: 'migration',
    checkers: ['failed-resume', 'progress'],
  },
  {
    id: 'resume-of-running-vm-fails',
    story:
      'A lost link, a broken stream or a full disk fails the resume of a VM that runs, and the operator is asked to claim the old copy.',
    source: 'dwcp before 06f45515',
    scenario: 'migration',
    checkers: ['failed-resume'],
  },
  {
    id: 'devices-went-to-dead-qemu',
    story:
      'The replacement of a destination QEMU waits for device state that went to the dead one, while the VM is paused.',
    source: 'dwcp before a3a19929',
    scenario: 'migration',
    checkers: ['devices-left'],
  },
  {
    id: 'released-vm-started-again',
    story:
      'A release frees the name of a VM that is still defined, so a start boots a second copy.',
    source: 'dwcp release 5b17db69',
    scenario: 'operations',
    checkers: ['host/gone-first', 'one-runner'],
  },
];
