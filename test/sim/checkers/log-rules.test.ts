/** Each rule of the log passes on a state that real agents reached, and fails for the bug that it is meant to catch. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LogFixture } from '../../../sim/checkers/log-rules/fixture.ts';
import { LOG_RULES } from '../../../sim/checkers/log-rules/watch.ts';
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { pbftNode, raftNode } from './installed-node.ts';

type Bug = (trial: LogFixture) => void;
type Command<T> = Extract<OwnershipCommand, { type: T }>;

/** The log takes one kind of command as if these fields had other values. */
const misreads =
  <T extends OwnershipCommand['type']>(
    type: T,
    fields: (trial: LogFixture, command: Command<T>) => object,
  ): Bug =>
  (trial) => {
    const apply = trial.log.apply.bind(trial.log);
    trial.log.apply = (command) =>
      apply(
        command.type === type ? { ...command, ...fields(trial, command as Command<T>) } : command,
      );
  };

const BUGS: Record<string, Bug> = {
  'only-the-owner': misreads('unregister', ({ run }) => ({ host: run.host })),
  'only-the-current-epoch': misreads('claim', ({ run }) => ({ epoch: run.epoch })),
  'epochs-rise': ({ log }) => {
    log.histories.evictUnusedHistories = () => log.replaceOwners(log.list(), 0);
  },
  'one-migration': misreads('commit', ({ log, vm }) => ({
    migrationId: log.get(vm)?.migration?.migrationId,
  })),
  'an-abort-is-final': misreads('abort', ({ log, vm }) =>
    log.get(vm)?.migration ? {} : { migrationId: 'forgotten' },
  ),
  'a-commit-is-final': misreads('abort', () => ({ migrationId: 'unknown' })),
  'a-claim-ends-a-migration': ({ log }) => {
    log.histories.onOwnerChanged = () => {};
  },
  'a-suspension-refuses-takeovers': ({ log }) => {
    log.suspension.refusalOf = () => null;
  },
  'a-stop-outranks-a-failover': ({ log }) => {
    log.wantedVmStates.recordClaim = ({ vm }) => log.wantedVmStates.forget(vm);
  },
  'an-end-belongs-to-its-run': ({ log }) => {
    log.wantedVmStates.recordRun = () => {};
  },
  'pbft-words-are-used-once': ({ log }) => {
    log.attestations.forget = () => {};
  },
  'only-a-sound-motion-counts': ({ log }) => {
    log.eraVoting.apply = () => null;
  },
  'a-doubtful-file-does-not-boot': misreads('prepare', () => ({ copiesDisks: false })),
  'a-new-run-inherits-no-drives': ({ log }) => {
    log.histories.markImagesUnreported = () => {};
  },
  'pbft-commits-need-the-source': misreads('attestFreeze', ({ run }) => ({ host: run.host })),
  'pbft-claims-need-voters': ({ log }) => {
    log.attestations.forget = () => {};
  },
  'a-start-follows-snapshots': misreads('ran', (_, { images }) => ({
    images: images.map((image) => ({ ...image, drive: image.file })),
  })),
  'a-start-follows-copied-disks': misreads('prepare', () => ({ copiesDisks: false })),
  'no-lost-definitions': misreads('put', (_, { revision }) => ({ revision: revision + 1 })),
  'a-host-with-a-process-stays': ({ log }) => {
    log.vmsOwnedOrArrivingOn = () => [];
  },
  'a-host-with-the-last-disks-stays': ({ log }) => {
    log.vmsWithLastCopyOn = () => [];
  },
  'a-removed-host-gets-nothing': ({ log }) => {
    log.hosts.has = () => true;
  },
  'voters-change-in-order': misreads('setRole', (_, { role }) =>
    role === 'none' ? { role: 'voter' } : {},
  ),
  'a-replacement-takes-the-vote': misreads('setRole', () => ({ replaces: null })),
  'no-cloned-directories': misreads('begin', (_, { bootCount }) => ({ bootCount: bootCount + 1 })),
  'only-a-quorum-leaves-pbft': misreads('consent', ({ log }) => ({
    era: log.eraVoting.era.number,
  })),
};

for (const [name, rule] of Object.entries(LOG_RULES)) {
  test(`the checker log/${name} catches the bug that it is meant to catch`, () => {
    const { machine } = (name.includes('pbft') ? pbftNode : raftNode).log;
    const findingWith = (bug?: Bug) => {
      const trial = new LogFixture(machine, 'web');
      bug?.(trial);
      rule(trial);
      return trial.finding;
    };
    assert.equal(findingWith(), null);
    assert.notEqual(findingWith(BUGS[name]), null);
  });
}
