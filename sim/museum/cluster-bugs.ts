/**
 * Bugs of release 5b17db69 that took a sequence of truthful commands and ordinary faults. Most need
 * the situations of `sim/operations/ending/epilogue/`.
 */
import type { Bug } from './bug.ts';

const RELEASE = { source: 'dwcp release 5b17db69', scenario: 'operations' };

export const clusterBugs: readonly Bug[] = [
  {
    id: 'recovered-twice',
    story:
      'Two hosts that were recovered separately from one cluster do not recognise each other, and both start a VM.',
    ...RELEASE,
    checkers: ['one-runner'],
  },
  {
    id: 'removed-hosts-return',
    story:
      'A survivor forgets the hosts that it removed after a recovery, so they return with their old quorum and start its VM.',
    ...RELEASE,
    checkers: ['one-runner'],
  },
  {
    id: 'rejoin-kills-vm',
    story:
      'A host that rejoins a rebuilt cluster compares epochs of two clusters, and kills its healthy VM.',
    ...RELEASE,
    checkers: ['healthy-vms'],
  },
  {
    id: 'restored-vm-cannot-start',
    story:
      'A restored definition declares a file that its disk has left, so after one more migration no host may start the VM.',
    ...RELEASE,
    checkers: ['epilogue'],
  },
  {
    id: 'snapshot-in-migration-unreported',
    story:
      'A snapshot during a migration is not reported, so the log names the backing file as the current image.',
    ...RELEASE,
    checkers: ['host/reports-images'],
  },
  {
    id: 'defined-again-elsewhere',
    story:
      'A definition that is repeated on another host makes an unused image of that host the current disk.',
    ...RELEASE,
    checkers: ['last-write'],
  },
  {
    id: 'held-copy-deleted',
    story: 'A cutover commits to a destination whose image was deleted during the hold.',
    ...RELEASE,
    checkers: ['epilogue'],
  },
  {
    id: 'cutover-after-failed-loadvm',
    story: 'A cutover migrates a QEMU in the run state restore-vm, which aborts it.',
    ...RELEASE,
    checkers: ['healthy-vms', 'epilogue'],
  },
  {
    id: 'quick-reboot',
    story: 'A VM stays off, unnoticed, if its host reboots before it is fenced.',
    ...RELEASE,
    checkers: ['restarts', 'autostart'],
  },
  {
    id: 'failover-target-cannot-start',
    story: 'A failover whose boot fails is not tried again.',
    ...RELEASE,
    checkers: ['core/a-takeover-keeps-its-order'],
  },
  {
    id: 'failover-target-cannot-fence',
    story: 'A failover target that cannot reach the power switch asks no other host.',
    ...RELEASE,
    checkers: ['core/a-takeover-needs-its-proof'],
  },
  {
    id: 'hold-blocks-failover',
    story:
      'A failover avoids the destination of a held migration, even if that has rebooted and is the only fit host.',
    ...RELEASE,
    checkers: ['restarts'],
  },
  {
    id: 'expired-crl-fences-host',
    story: 'Hosts that refuse a peer for expired credentials take it for dead, and power it off.',
    ...RELEASE,
    checkers: ['epilogue'],
  },
  {
    id: 'unreadable-record-second-copy',
    story:
      'An agent that cannot read the record of a QEMU takes it for gone, and a second copy starts.',
    ...RELEASE,
    checkers: ['one-runner'],
  },
];
