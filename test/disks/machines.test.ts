/** Checks the order of the disk state machines' effects, step by step. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { forAllDisksSettled } from '../../src/hypervisors/vmm/disks/fan-out.ts';
import { parseBlockNodes } from '../../src/protocols/vmm/disks/block-nodes.ts';
import { DiskCopy } from '../../src/protocols/vmm/disks/copy.ts';
import {
  IncomingDisks,
  type IncomingInput,
  type IncomingTask,
} from '../../src/protocols/vmm/disks/incoming.ts';
import { OutgoingDisks, type OutgoingTag } from '../../src/protocols/vmm/disks/outgoing.ts';
import { DiskPreparation } from '../../src/protocols/vmm/disks/preparation.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../src/util/errors.ts';
import { copiedDisk } from './images.ts';

const OK = succeeded(undefined);
const FULL = failed<never>(new DwcpError('ERR_DWCP_STORAGE', 'the disk is full'));

/**
 * Summarises each effect by its most distinctive field. An answer appears as its error code, or
 * `ok`.
 */
function named(effects: readonly object[]): string[] {
  return effects.map((effect) => {
    const { type, task, request, command, outcome } = effect as Record<string, string> & {
      outcome?: Outcome<unknown>;
    };
    if (outcome !== undefined) return `${type} ${outcome.ok ? 'ok' : outcome.error.code}`;
    return String(task ?? request ?? command ?? type);
  });
}

describe("the destination's disk state machine", () => {
  function loading() {
    const machine = new IncomingDisks();
    const step = (input: IncomingInput) => named(machine.step(input));
    const done = (task: IncomingTask, outcome: Outcome<void> = OK) =>
      step({ type: 'done', task, outcome });
    step({ type: 'start' });
    assert.deepEqual(step({ type: 'load' }), ['loadMemory', 'closeImages']);
    return { step, done };
  }

  function loaded() {
    const machine = loading();
    for (const task of ['loadMemory', 'addHomeBitmaps', 'closeImages'] as const) machine.done(task);
    return machine;
  }

  it('reports the VM as loaded only after its images are closed', () => {
    const { step, done } = loading();
    assert.deepEqual(done('loadMemory'), ['addHomeBitmaps']);
    assert.deepEqual(done('addHomeBitmaps', FULL), []);
    assert.deepEqual(step({ type: 'arrive', takeover: 'resume' }), [
      'notArrived ERR_DWCP_PROTOCOL',
    ]);
    assert.deepEqual(done('closeImages'), ['loaded ok']);
  });

  it('reports the VM as loaded only after the bitmaps that track later writes are added', () => {
    const { done } = loading();
    assert.deepEqual([done('closeImages'), done('loadMemory')], [[], ['addHomeBitmaps']]);
    assert.deepEqual(done('addHomeBitmaps'), ['loaded ok']);
  });

  it('fails to load when an image fails to close', () => {
    assert.deepEqual(loading().done('closeImages', FULL), ['loaded ERR_DWCP_STORAGE']);
  });

  it('waits until all images are closed before it reports a failure to close one', () => {
    const closes: Completion<void>[] = [];
    const outcomes: unknown[] = [];
    forAllDisksSettled(
      ['vda', 'vdb'],
      (_, done) => closes.push(done),
      (outcome) => outcomes.push(outcome),
    );
    closes[1]?.(FULL);
    assert.equal(outcomes.length, 0);
    closes[0]?.(OK);
    assert.deepEqual(outcomes, [FULL]);
  });

  it('resumes the VM only after its image records are stored, and keeps the records if the VM is then discarded', () => {
    const { step, done } = loaded();
    assert.deepEqual(step({ type: 'arrive', takeover: 'resume' }), ['settleRecords']);
    assert.deepEqual(done('settleRecords', FULL), ['notArrived ERR_DWCP_STORAGE']);
    step({ type: 'arrive', takeover: 'resume' });
    assert.deepEqual(done('settleRecords'), ['takeOver']);
    step({ type: 'discard' });
    assert.deepEqual([done('closeImages'), done('discardMemory')], [[], ['discarded ok']]);
  });

  it('never resumes a VM that was discarded while its image records were being written', () => {
    const { step, done } = loaded();
    step({ type: 'arrive', takeover: 'resume' });
    assert.equal(step({ type: 'discard' }).at(-1), 'notArrived ERR_DWCP_CANCELLED');
    assert.deepEqual([done('closeImages'), done('discardMemory')], [[], ['discarded ok']]);
    assert.deepEqual(done('settleRecords'), []);
  });

  it('keeps a discarded image for a retry only after the image is closed', () => {
    const { step, done } = loading();
    assert.deepEqual(step({ type: 'discard' }), ['discardMemory', 'loaded ERR_DWCP_CANCELLED']);
    assert.deepEqual(done('discardMemory'), []);
    assert.deepEqual(done('closeImages'), ['keepOrDeleteImages']);
  });

  it('answers a discard only after the deletion of partial images has ended, even in failure', () => {
    const { step, done } = loading();
    step({ type: 'discard' });
    assert.deepEqual([done('discardMemory'), done('closeImages')], [[], ['keepOrDeleteImages']]);
    assert.deepEqual([step({ type: 'discard' }), done('loadMemory', FULL)], [[], []]);
    assert.deepEqual(done('keepOrDeleteImages', FULL), ['discarded ok']);
    step({ type: 'discard' });
    assert.deepEqual([done('discardMemory'), done('closeImages')], [[], ['discarded ok']]);
  });

  it('hands its QEMU to the next migration attempt only after the images are closed', () => {
    const machine = new IncomingDisks();
    const done = (task: IncomingTask, outcome: Outcome<unknown> = OK) =>
      named(machine.step({ type: 'done', task, outcome }));
    for (const type of ['start', 'sourceReady'] as const) machine.step({ type });
    assert.deepEqual(named(machine.step({ type: 'suspend' })), ['suspendMemory', 'closeImages']);
    assert.deepEqual([done('suspendMemory'), done('survey', FULL)], [[], []]);
    assert.deepEqual(done('closeImages'), ['suspended ok']);
  });

  it('releases its target images after a failed preparation, only once they are closed', () => {
    const machine = new DiskPreparation(2);
    const steps = [OK, OK, OK, OK, OK, FULL, FULL, OK, OK].flatMap((outcome) =>
      named(machine.step(outcome)),
    );
    const undone = ['close', 'discard', 'unclaim', 'finish ERR_DWCP_STORAGE'];
    assert.deepEqual(steps, ['sample', 'claim', 'open', 'open', 'launch', ...undone]);
  });
});

describe("the source's disk state machine", () => {
  function pausing() {
    const machine = new OutgoingDisks(false);
    const ask = (type: 'round' | 'stopAndCopy' | 'freezeForSwitchover' | 'abort') =>
      named(machine.step({ type }));
    const answer = (tag: OutgoingTag, outcome: Outcome<unknown> = succeeded({})) =>
      named(machine.step({ type: 'answer', tag, outcome }));
    assert.deepEqual(ask('round'), ['firstPass']);
    assert.deepEqual(answer('work'), ['startDeduplication', 'round', 'pass']);
    assert.deepEqual(
      [answer('memory'), answer('work'), answer('work')],
      [[], ['measure'], ['report ok']],
    );
    assert.deepEqual(ask('stopAndCopy'), ['stopDeduplication', 'stopAndCopy']);
    const event = (status = 'active') =>
      named(machine.step({ type: 'event', event: { name: 'MIGRATION', data: { status } } }));
    return {
      ask,
      answer,
      event,
      status: (status: string) => answer('poll', succeeded({ status })),
    };
  }

  function paused() {
    const machine = pausing();
    assert.deepEqual(machine.answer('memory'), ['query-migrate']);
    return machine;
  }

  function freezing() {
    const machine = paused();
    const { ask, answer, status } = machine;
    assert.deepEqual([status('active'), status('pre-switchover')], [['setTimer'], ['lastPass']]);
    assert.deepEqual(
      [answer('work'), answer('work'), answer('work')],
      [['migrate-continue'], ['awaitWritten'], ['report ok']],
    );
    assert.deepEqual(
      [ask('freezeForSwitchover'), answer('work')],
      [['checkAllSent'], ['freezeForSwitchover']],
    );
    return machine;
  }

  it('polls QEMU again on a migration event, and ignores a duplicate status during the final pass', () => {
    const { event, status } = paused();
    assert.deepEqual([event(), status('pre-switchover')], [['query-migrate'], ['lastPass']]);
    assert.deepEqual([status('pre-switchover'), event()], [[], []]);
  });

  it('copies the last disk blocks and memory pages in parallel, and sends device state only after both', () => {
    for (const order of [
      ['memory', 'work'],
      ['work', 'memory'],
    ] as const) {
      const { event, answer } = pausing();
      assert.deepEqual([event('active'), event('pre-switchover')], [[], ['lastPass']]);
      assert.deepEqual(
        order.map((tag) => answer(tag)),
        [[], ['migrate-continue']],
      );
    }
  });

  it('fails when QEMU ends its migration before the last pass', () => {
    assert.deepEqual(paused().status('completed'), [
      'closeTransfers',
      'report ERR_DWCP_GUEST_FAILED',
    ]);
  });

  it('reports the VM as frozen only after its images are marked stale', () => {
    for (const [recordOutcome, last] of [
      [OK, 'frozen ok'],
      [FULL, 'frozen ERR_DWCP_STORAGE'],
    ] as const) {
      const { answer } = freezing();
      assert.deepEqual(answer('memory'), ['recordDeparture']);
      assert.equal(answer('work', recordOutcome).at(-1), last);
    }
  });

  it('marks no image stale if the freeze completes after an abort', () => {
    const { ask, answer } = freezing();
    assert.deepEqual(ask('abort'), [
      'closeTransfers',
      'revokeDeparture',
      'frozen ERR_DWCP_CANCELLED',
    ]);
    assert.deepEqual(answer('memory'), []);
    assert.deepEqual(
      [answer('abort'), answer('abort'), answer('abort', FULL)],
      [['abort'], ['cleanUp'], ['aborted ok']],
    );
    assert.deepEqual(ask('abort'), ['aborted ok']);
  });

  it('resumes the VM on an abort even if the stale marks cannot be cleared, and reports the error', () => {
    const { ask, answer } = freezing();
    ask('abort');
    assert.deepEqual([answer('abort', FULL), answer('abort')], [['abort'], ['cleanUp']]);
    assert.deepEqual(answer('abort'), ['aborted ERR_DWCP_STORAGE']);
  });
});

describe('the final check of a disk copy', () => {
  it('fails if the dirty bitmap is non-empty, disabled, inconsistent, missing or malformed', () => {
    const name = 'dwcp-pass-0';
    const clean = { name, count: 0, recording: true };
    const check = (bitmap: unknown): string[] => {
      const offer = { file: '/b', holds: 'zeros', isSurveyed: false, secret: '' } as const;
      const copy = new DiskCopy({
        disk: copiedDisk(),
        offer,
        epoch: 2,
      });
      copy.step({ type: 'begin', task: 'checkAllSent' });
      const outcome = succeeded([{ 'node-name': 'disk0', 'dirty-bitmaps': [bitmap] }]);
      return named(copy.step({ type: 'answer', tag: 'copy', outcome }));
    };
    assert.deepEqual(check(clean), ['finish ok']);
    for (const flaw of [
      { count: 4096 },
      { recording: false },
      { inconsistent: true },
      { name: 'x' },
      { count: '0' },
    ]) {
      assert.deepEqual(check({ ...clean, ...flaw }), ['finish ERR_DWCP_GUEST_STATE']);
    }
    assert.deepEqual(parseBlockNodes([null]), [{ name: '', chain: [], bitmaps: [] }]);
  });
});
