/**
 * What a claim does with the frozen copy of a VM with a disk, for each possible last message from
 * the destination.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EMPTY_LAUNCH } from '../../src/ports/vmm/launch-data.ts';
import { writesToStorage } from '../../src/protocols/libvirt/definition.ts';
import { parseXml } from '../../src/protocols/libvirt/xml.ts';
import { DestinationStateMachine } from '../../src/protocols/migration/destination.ts';
import { type SourceInput, SourceStateMachine } from '../../src/protocols/migration/source.ts';
import type { MigrationMessage, MigrationParameters } from '../../src/protocols/migration/types.ts';
import { claimRefusal } from '../../src/protocols/ownership/claim.ts';
import { DwcpError, type ErrorCode, failed, succeeded } from '../../src/util/errors.ts';
import { GONE, REFERENCE } from './migration-world/migration-script.ts';
import { image, LoggedVm, VM } from './ownership/logged-vm.ts';

const NAME = { migrationId: 'm1', guestName: VM, epoch: 2 };
const log = new LoggedVm().start('a', image('/san/db', { isShared: true })).migrate('b');
const entry = log.machine.get(VM) ?? assert.fail();
const history = log.machine.histories.get(VM);
const outcome = succeeded({ ok: true, vm: entry } as const);

const COMMITTED: SourceInput = { type: 'proposed', token: 'abort', outcome };
const CLAIMED: SourceInput = { type: 'claimed', operator: 'ada' };

function failure(code: ErrorCode): SourceInput {
  return {
    type: 'message',
    message: { type: 'migrationFailed', error: new DwcpError(code, 'no') },
  };
}

function restoredSource(isGone: boolean, isPostcopy = false): SourceStateMachine {
  const parameters = {
    ...NAME,
    memoryBytes: 4096,
    pageBytes: 4096,
    guestKind: 'qemu',
    maxDowntimeMs: 1,
    launch: EMPTY_LAUNCH,
    digestKey: '5a'.repeat(16),
  } as MigrationParameters;
  const facts = {
    self: 'a',
    to: 'b',
    isLinkUp: true,
    isRestoredFrozen: true,
    history,
    isFrozenProcessGone: isGone,
  };
  const source = new SourceStateMachine({
    ...facts,
    isPostcopy,
    parameters,
    reference: REFERENCE,
  });
  source.step({ type: 'start', nowUs: 0 });
  return source;
}

function sourceAfter(...inputs: SourceInput[]): SourceStateMachine {
  const source = restoredSource(false);
  for (const input of inputs) source.step({ ...input, nowUs: 0 });
  return source;
}

/** The power failed after the commit, but before the destination stored the VM's own record. */
function restartedDestination(): DestinationStateMachine {
  const record = { ...NAME, from: 'a', reference: REFERENCE, postcopy: false };
  const begin = { type: 'arrived', record, isAlive: false } as const;
  const destination = new DestinationStateMachine({
    migrationId: 'm1',
    self: 'b',
    from: 'a',
    startCause: begin,
  });
  destination.step({ type: 'start', nowUs: 0 });
  return destination;
}

function answerOfRestartedDestination(): MigrationMessage {
  const destination = restartedDestination();
  const effects = destination.step({ type: 'proposed', token: 'abort', outcome, nowUs: 0 });
  return effects.find((effect) => effect.type === 'send')?.message ?? assert.fail('no word');
}

test('a restarted destination that finds the process gone warns that the VM may have run there', () => {
  const { failure } = restartedDestination();
  assert.match(failure?.message ?? '', /may have run there and written to its disks/);
});

test('the source may claim a VM that its destination no longer runs, but the operator decides whether it resumes', () => {
  const restarted = { type: 'message', message: answerOfRestartedDestination() } as const;
  for (const answer of [restarted, failure('ERR_DWCP_MIGRATION_UNKNOWN')]) {
    const { copy } = sourceAfter(COMMITTED, answer);
    assert.equal(
      claimRefusal({
        self: 'a',
        entry,
        history,
        from: 'b',
        isHostReachable: () => true,
        frozenCopy: copy,
      }),
      null,
    );
    assert.equal(sourceAfter(COMMITTED, answer, CLAIMED).copy, 'undecided');
  }
});

test('a claim resumes the frozen source VM if the destination reported a failed resume, before or after the commit', () => {
  const [refused, absent] = [failure('ERR_DWCP_QMP'), failure('ERR_DWCP_OUTCOME_UNKNOWN')];
  assert.equal(sourceAfter(COMMITTED, refused, absent, CLAIMED).phase, 'unfreezing');
  assert.equal(sourceAfter(refused, COMMITTED, absent, CLAIMED).phase, 'unfreezing');
});

test('the migration tells a claim what became of the frozen copy', () => {
  const resume = { ...CLAIMED, resumeCopy: true };
  const resumed = { type: 'message', message: { type: 'resumed', isWhole: true } } as const;
  const ran = {
    type: 'history',
    history: history && { ...history, ranEpoch: 2 },
    vm: entry,
  } as const;
  for (const [expected, ...inputs] of [
    ['undecided', CLAIMED],
    ['undecided', failure('ERR_DWCP_MIGRATION_UNKNOWN'), CLAIMED],
    ['resumed', resume],
    ['resumed', CLAIMED, resume],
    ['resumed', failure('ERR_DWCP_QMP'), CLAIMED],
    ['none', ran, resume],
    ['none', resumed, resume],
    ['none', CLAIMED, resumed, resume],
    ['none', { type: 'copyGone' }, CLAIMED],
  ] as const) {
    const { copyOutcomeAfterClaim } = sourceAfter(COMMITTED, ...inputs);
    assert.equal(copyOutcomeAfterClaim, expected, inputs.map(({ type }) => type).join());
  }
});

test('a frozen source that awaits the operator keeps waiting, whatever failure is reported later', () => {
  assert.equal(sourceAfter(COMMITTED, CLAIMED, failure('ERR_DWCP_QMP')).copy, 'undecided');
});

test('after a claim, the operator is not asked about a source VM that the previous agent already resumed', () => {
  assert.equal(sourceAfter({ type: 'foundRunning' }, COMMITTED, CLAIMED).phase, 'unfreezing');
});

test('if the source VM died with its host, a claim ends the migration without asking the operator', () => {
  const source = restoredSource(true);
  const gone = { type: 'done', operation: 'unfreeze', outcome: failed(GONE) } as const;
  for (const input of [COMMITTED, CLAIMED, gone]) source.step({ ...input, nowUs: 0 });
  assert.equal(source.phase, 'finished');
});

test('a frozen source VM that exits before or after a claim needs no decision from the operator', () => {
  const exit = { type: 'copyGone' } as const;
  assert.equal(sourceAfter(COMMITTED, exit, CLAIMED).phase, 'unfreezing');
  const waiting = sourceAfter(COMMITTED, CLAIMED);
  assert.equal(waiting.copy, 'undecided');
  assert.ok(waiting.step({ ...exit, nowUs: 0 }).some(({ type }) => type === 'propose'));
  const by = { type: 'claimed', operator: 'ada', from: 'b' } as const;
  const claim = succeeded({ ok: true, vm: { ...entry, owner: 'a', epoch: 3, by } } as const);
  waiting.step({ type: 'proposed', token: 'abort', outcome: claim, nowUs: 0 });
  assert.equal(waiting.phase, 'unfreezing');
});

test("a post-copy migration ends when its source process is gone, even if the VM's memory may be incomplete", () => {
  const source = restoredSource(true, true);
  const step = (input: SourceInput) => source.step({ ...input, nowUs: 0 });
  const asked = step(COMMITTED).find((effect) => effect.type === 'send');
  assert.deepEqual(asked?.message, { type: 'resumedQuery', postcopy: true });
  step({ type: 'done', operation: 'postcopy', outcome: failed(GONE) });
  step({ type: 'message', message: { type: 'resumed', isWhole: false } });
  assert.equal(source.phase, 'postcopy');
  step({ type: 'timer', id: 'outcome' });
  assert.equal(source.phase, 'releasing');
});

test('a destination that restarted during post-copy does not claim to have all memory', () => {
  const record = { ...NAME, from: 'a', reference: REFERENCE, postcopy: true };
  const begin = { type: 'arrived', record, isAlive: true } as const;
  const destination = new DestinationStateMachine({
    migrationId: 'm1',
    self: 'b',
    from: 'a',
    startCause: begin,
  });
  destination.step({ type: 'start', nowUs: 0 });
  destination.step({ type: 'proposed', token: 'abort', outcome, nowUs: 0 });
  const effects = destination.step({ type: 'resumed', outcome: succeeded(REFERENCE), nowUs: 0 });
  const sent = effects.find((effect) => effect.type === 'send')?.message;
  assert.deepEqual(sent, { type: 'resumed', isWhole: false });
});

test('a restarted destination retries taking over a paused VM a limited number of times', () => {
  const record = { ...NAME, from: 'a', reference: REFERENCE, postcopy: false, isHeld: true };
  const begin = { type: 'arrived', record, isAlive: true } as const;
  const destination = new DestinationStateMachine({
    migrationId: 'm1',
    self: 'b',
    from: 'a',
    startCause: begin,
  });
  destination.step({ type: 'start', nowUs: 0 });
  destination.step({ type: 'proposed', token: 'abort', outcome, nowUs: 0 });
  const fails = () => destination.step({ type: 'resumed', outcome: failed(GONE), nowUs: 0 })[0];
  for (let retries = 0; retries < 10; retries += 1) {
    assert.equal(fails()?.type, 'setTimer');
    const again = destination.step({ type: 'timer', id: 'takeover', nowUs: 0 });
    assert.deepEqual(again, [{ type: 'arrivePaused' }]);
  }
  assert.equal(fails()?.type, 'send');
});

test('a source that missed the resume reports success only if the log rules out a boot', () => {
  const registered = new LoggedVm().start('b').machine.get(VM) ?? assert.fail();
  const onward =
    new LoggedVm().start('a').migrate('b').migrate('c').machine.get(VM) ?? assert.fail();
  for (const [ranEpoch, vm, expected] of [
    [2, entry, 'moved'],
    [3, onward, 'moved'],
    [2, null, 'lost'],
    [3, { ...registered, epoch: 3 }, 'lost'],
    [4, { ...onward, epoch: 4 }, 'lost'],
  ] as const) {
    const done = succeeded(undefined);
    const effects = sourceAfter(
      COMMITTED,
      { type: 'history', history: history && { ...history, ranEpoch }, vm },
      { type: 'proposed', token: 'abort', outcome: succeeded({ ok: true, vm }) },
      { type: 'done', operation: 'destroySource', outcome: done },
    ).step({ type: 'stored', token: 'forgetFreeze', outcome: done, nowUs: 0 });
    assert.equal(effects.find((effect) => effect.type === 'finished')?.result.type, expected);
  }
});

test('a domain counts as diskless only if it is known to write to no storage', () => {
  const copyOf = (launch: object): string => {
    const parameters = {
      ...NAME,
      memoryBytes: 4096,
      pageBytes: 4096,
      guestKind: 'libvirt',
      launch,
    } as MigrationParameters;
    const facts = { self: 'a', to: 'b', isLinkUp: true, isRestoredFrozen: false };
    return new SourceStateMachine({ ...facts, parameters, reference: REFERENCE }).copy;
  };
  for (const [device, expected] of [
    [`<disk type='network'><source protocol='rbd' name='pool/db'/></disk>`, 'unknown'],
    [`<disk type='network'><source protocol='iscsi' name='db/1'/></disk>`, 'unknown'],
    [`<tpm><backend type='emulator'/></tpm>`, 'unknown'],
    [`<hostdev mode='subsystem' type='scsi'/>`, 'unknown'],
    [`<redirdev bus='usb' type='tcp'/>`, 'unknown'],
    [`<memory model='nvdimm'/>`, 'unknown'],
    [`<memory model='virtio-pmem'/>`, 'unknown'],
    [`<memory model='dimm'/>`, 'harmless'],
    [`<disk device='cdrom'><source file='/install.iso'/></disk>`, 'harmless'],
  ]) {
    const domain = parseXml(`<domain><devices>${device}</devices></domain>`);
    assert.equal(copyOf({ hasWritableDisks: writesToStorage(domain) }), expected, device);
  }
  const raw = `<qemu:commandline><qemu:arg value='-drive'/></qemu:commandline>`;
  assert.ok(writesToStorage(parseXml(`<domain>${raw}</domain>`)));
});
