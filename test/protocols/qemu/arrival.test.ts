import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Arrival } from '../../../src/protocols/qemu/destination/arrival.ts';
import type {
  AnyArrivalEffect,
  ArrivalInput,
} from '../../../src/protocols/qemu/destination/arrival-types.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';

const OK = succeeded(undefined);
/** QEMU's "loaded" on the return path. */
const SHUT: ArrivalInput = { type: 'returned', bytes: Uint8Array.of(0, 1, 0, 4, 0, 0, 0, 0) };
const COMPLETED = event('MIGRATION', { status: 'completed' });
const RESUMED = event('RESUME');
const LINK_LOST: ArrivalInput = {
  type: 'streamEnded',
  event: { type: 'failed', error: new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'the link is lost') },
  canFeedReplacement: true,
};
const DIED: ArrivalInput = { type: 'exited', canFeedReplacement: true };
const RELAUNCHED: ArrivalInput = { type: 'relaunched', outcome: OK, canFeedReplacement: true };
const RECONNECTED: ArrivalInput = { type: 'reconnected', outcome: OK };

function event(name: string, data = {}): ArrivalInput {
  return { type: 'event', event: { name, data } };
}

function cont(code?: DwcpError['code']): ArrivalInput {
  const outcome = code === undefined ? OK : failed(new DwcpError(code, 'no'));
  return { type: 'answer', tag: 'cont', outcome };
}

function nameOf(effect: AnyArrivalEffect): string {
  if (effect.type === 'execute') return effect.command;
  if (effect.type === 'finish') return effect.how;
  const isAnswer = effect.type === 'answerLoad' || effect.type === 'answerResume';
  return isAnswer && effect.failure !== null ? `${effect.type} failed` : effect.type;
}

/** Returns a function that gives inputs to a new machine, and names their effects. */
function arrival(path: 'direct' | 'stream', ...first: ArrivalInput[]) {
  const machine = new Arrival({ isDirect: path === 'direct', ramOutlivesQemu: path === 'direct' });
  const give = (...inputs: ArrivalInput[]): string[] =>
    inputs
      .flatMap((input) => machine.step(input))
      .map(nameOf)
      .filter((name) => name !== 'cancelTimer');
  give(...first);
  return give;
}

const resuming = () => arrival('direct', SHUT, COMPLETED, { type: 'resume' });
const CLOSES = ['closeTransfers', 'closeRam'];
const RUNS = ['announce-self', 'keepDigests', ...CLOSES, 'settle'];

test('a load completes only after QEMU sends SHUT (not forwarded) and "completed", and the source\'s RAM access ends', () => {
  const all: ArrivalInput[] = [SHUT, COMPLETED, { type: 'revoked', outcome: OK }];
  for (const last of all) {
    const give = arrival('direct', { type: 'load' });
    const before = give(...all.filter((input) => input !== last));
    assert.ok(!before.includes('answerLoad'));
    assert.deepEqual([...before, ...give(last)], ['migrate-set-capabilities', 'answerLoad']);
  }
});

test('on the direct path, x-ignore-shared goes off once QEMU has loaded the VM, before it resumes', () => {
  const give = arrival('direct', { type: 'load' });
  assert.deepEqual(give(SHUT), []);
  assert.deepEqual(give(COMPLETED, { type: 'resume' }), ['migrate-set-capabilities', 'cont']);
  assert.deepEqual(arrival('stream')(SHUT, COMPLETED), []);
});

test("the load fails if the source may still write to the destination's RAM", () => {
  const give = arrival('direct', SHUT, COMPLETED, { type: 'load' });
  const outcome = failed(new DwcpError('ERR_DWCP_NATIVE', 'the key is kept'));
  assert.deepEqual(give({ type: 'revoked', outcome }), ['answerLoad failed']);
});

test("the RESUME event completes a resume without waiting for the command's reply", () => {
  const give = resuming();
  assert.deepEqual(give(RESUMED), RUNS);
  assert.deepEqual(give({ type: 'settled', outcome: OK }, cont()), ['answerResume']);
});

test('a resume that comes after the arrival has ended fails, and does not run the VM', () => {
  const give = arrival('direct', SHUT, COMPLETED, { type: 'end', how: 'detach' });
  assert.deepEqual(give({ type: 'resume' }), ['answerResume failed']);
});

test('a link that is lost while QEMU starts the guest does not fail the resume', () => {
  assert.deepEqual(resuming()(LINK_LOST, cont()), ['reportFailure', ...RUNS]);
});

test('a full host disk just after the VM resumes is reported, but does not fail the resume', () => {
  const give = resuming();
  give(cont());
  const outcome = failed(new DwcpError('ERR_DWCP_STORAGE', 'ENOSPC'));
  const effects = give({ type: 'settled', outcome });
  assert.deepEqual(effects, ['reportFailure', 'answerResume']);
});

test('a cont that times out is retried, and the resume fails only if QEMU refuses it or exits', () => {
  const give = resuming();
  assert.deepEqual(give(cont('ERR_DWCP_TIMEOUT')), ['setTimer', 'checkAlive']);
  assert.deepEqual(give({ type: 'timer', tag: 'cont' }), ['cont']);
  const fails = ['answerResume failed', 'reportFailure', ...CLOSES];
  assert.deepEqual(give(cont('ERR_DWCP_QMP')), fails);
  assert.deepEqual(resuming()(DIED), fails);
});

test('a QEMU that died during the commit fails the resume and a later load, and frees its RAM', () => {
  const give = arrival('stream', SHUT, COMPLETED, DIED);
  assert.deepEqual(give({ type: 'resume' }), ['answerResume failed', ...CLOSES]);
  const load = give({ type: 'load' }, { type: 'revoked', outcome: OK });
  assert.deepEqual(load, ['revoke', 'answerLoad failed']);
});

test('if QEMU refuses cont before it has loaded the VM, the resume fails but the migration stream stays open', () => {
  const give = arrival('stream', { type: 'resume' });
  assert.deepEqual(give(cont('ERR_DWCP_QMP')), ['answerResume failed', 'reportFailure']);
});

test('in post-copy, the destination QEMU waits a limited time for image locks that the source reacquired', () => {
  const give = arrival('stream', SHUT, COMPLETED, { type: 'resume' });
  const outcome = failed(new DwcpError('ERR_DWCP_QMP', 'Failed to get "write" lock'));
  const answers = Array.from(
    { length: 31 },
    () => give({ type: 'answer', tag: 'cont', outcome })[0],
  );
  assert.deepEqual(answers, [...Array(30).fill('setTimer'), 'answerResume failed']);
});

test('a dead destination QEMU is replaced up to 16 times if its RAM is kept, and 3 times otherwise', () => {
  for (const [path, most] of [
    ['direct', 16],
    ['stream', 3],
  ] as const) {
    const give = arrival(path);
    for (let count = 0; count < most; count += 1) {
      const effects = give(DIED, RELAUNCHED, RECONNECTED);
      assert.deepEqual(effects, ['relaunch', 'reconnect', 'reportReplaced']);
    }
    assert.deepEqual(give(DIED), ['reportFailure']);
  }
});

test('if the destination QEMU dies and loses its pages, the copy restarts, or fails if everything was already sent', () => {
  const emptied: ArrivalInput = { type: 'exited', canFeedReplacement: true, hasStreamBegun: true };
  const load: ArrivalInput[] = [{ type: 'load' }, { type: 'revoked', outcome: OK }];
  const give = arrival('stream');
  assert.deepEqual(give(emptied, emptied), ['sendReturn']);
  assert.deepEqual(give(...load), ['revoke', 'answerLoad failed']);
  assert.deepEqual(arrival('stream', ...load)(emptied), ['answerLoad failed']);
});

test('the migration fails immediately if the device state was sent to a QEMU that died', () => {
  assert.deepEqual(arrival('direct')({ ...DIED, canFeedReplacement: false }), ['reportFailure']);
  const arrivedMeanwhile = { ...RELAUNCHED, canFeedReplacement: false };
  assert.deepEqual(arrival('direct', DIED)(arrivedMeanwhile), ['reportFailure']);
  const give = arrival('direct', DIED, { type: 'load' }, { type: 'revoked', outcome: OK });
  assert.deepEqual(give(RELAUNCHED), ['answerLoad failed']);
});

test('discarding an incoming VM waits for its replacement QEMU to finish starting before freeing the RAM', () => {
  const give = arrival('direct', DIED);
  assert.deepEqual(give({ type: 'end', how: 'discard' }), ['closeTransfers']);
  assert.deepEqual(give(RELAUNCHED), ['closeRam', 'discard']);
});

test("in post-copy the VM resumes before the load completes, and QEMU's SHUT message is then forwarded to the source", () => {
  const give = arrival('stream', { type: 'resume' }, { type: 'load' });
  assert.deepEqual(give({ type: 'revoked', outcome: OK }, cont()), []);
  assert.deepEqual(give(RESUMED), ['announce-self', 'settle']);
  assert.deepEqual(give(COMPLETED, SHUT), [
    'sendReturn',
    'answerLoad',
    'closeTransfers',
    'closeRam',
  ]);
});

test('a post-copy commit that arrives while QEMU is being replaced resumes the new QEMU', () => {
  const give = arrival('stream', DIED);
  assert.deepEqual(give({ type: 'resume' }, RELAUNCHED), ['reconnect']);
  assert.deepEqual(give(RECONNECTED), ['reportReplaced', 'cont']);
});

const resumingEarly = () =>
  arrival('stream', { type: 'resume' }, { type: 'load' }, { type: 'revoked', outcome: OK }, cont());

test('if a migration meant for post-copy completes as pre-copy, cont is sent to the destination QEMU again', () => {
  const give = resumingEarly();
  assert.deepEqual(give(COMPLETED, SHUT), ['cont', 'sendReturn', 'answerLoad']);
  assert.deepEqual(give(cont()), ['announce-self', 'settle', ...CLOSES]);
});

test('a post-copy stream that breaks as the VM starts does not fail the resume', () => {
  const give = resumingEarly();
  assert.deepEqual(give(LINK_LOST), ['setTimer']);
  assert.deepEqual(give(RESUMED), ['announce-self', 'settle', 'answerLoad failed']);
  assert.deepEqual(give({ type: 'settled', outcome: OK }), ['answerResume']);
});

test('a QEMU that could still start the VM is killed before the resume is reported as failed', () => {
  const give = resumingEarly();
  assert.deepEqual(give(LINK_LOST, { type: 'timer', tag: 'lastChance' }), ['setTimer', 'kill']);
  const killed = give({ type: 'answer', tag: 'kill', outcome: OK });
  assert.deepEqual(killed, ['answerResume failed', 'answerLoad failed', ...CLOSES]);
});

test('a SHUT message received before the commit is forwarded to the source on resume in post-copy, but not in pre-copy', () => {
  assert.deepEqual(arrival('stream', SHUT, COMPLETED)({ type: 'resume' }), ['cont', 'sendReturn']);
  const precopy = arrival('stream', { type: 'load' }, { type: 'revoked', outcome: OK });
  precopy(SHUT, COMPLETED);
  assert.deepEqual(precopy({ type: 'resume' }), ['cont']);
});
