import assert from 'node:assert/strict';
import { test } from 'node:test';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { buildStartNonce, NONCE_MARKS } from '../../../src/protocols/ownership/start-nonce.ts';
import type { AdmitAnswer } from '../../../src/protocols/vms/procedure.ts';
import { protectionSettingRefusal } from '../../../src/protocols/vms/protection/new-vms.ts';
import {
  AdmissionAnswers,
  REPEATED_QUESTIONS_MAX,
} from '../../../src/protocols/vms/rehearsal/answers.ts';
import { deathsToRehearse } from '../../../src/protocols/vms/rehearsal/duties.ts';
import { keepRoomForUrgentVms } from '../../../src/protocols/vms/rehearsal/keep-room.ts';
import { KeptRoomLimit } from '../../../src/protocols/vms/rehearsal/kept-room-limit.ts';
import { DwcpError, succeeded } from '../../../src/util/errors.ts';
import { call, runStepsWithoutClock } from '../../../src/util/steps.ts';
import { Scene, surveyed } from './scene.ts';

const ADMITS: AdmitAnswer = { type: 'admitted', hasNoWarnings: true };
const REFUSES: AdmitAnswer = { type: 'refused', error: new DwcpError('ERR_DWCP_NOT_MOUNTED', '') };

/** The hosts a, b and c, of which `older` run 0.4.0. */
function logWith(older: readonly string[]): OwnershipMachine {
  const hosts = ['a', 'b', 'c'];
  const log = new OwnershipMachine({ initialVoters: hosts });
  for (const host of hosts) {
    const latest = buildStartNonce(host.repeat(16), '1');
    const nonce = older.includes(host) ? latest.replace(NONCE_MARKS.format7, '') : latest;
    assert.ok(log.apply({ type: 'begin', host, bootCount: 1, nonce }).ok);
  }
  return log;
}

test('one host also rehearses for dead hosts and those of 0.4.0, and under PBFT each does for all', () => {
  const deaths = (self: string, older: readonly string[], change: Partial<Scene>): string => {
    const { known } = Object.assign(new Scene(), { dead: [] }, change);
    const log = logWith(older);
    return deathsToRehearse({ ...known, self, log: () => log }).join(' ');
  };
  const ofBAndC = (older: readonly string[], change: Partial<Scene> = {}): readonly string[] =>
    ['b', 'c'].map((self) => deaths(self, older, change));
  assert.deepEqual(ofBAndC([]), ['b', 'c']);
  assert.deepEqual(ofBAndC([], { dead: ['a'] }), ['a b', 'c']);
  assert.deepEqual(ofBAndC(['a']), ['b a', 'c']);
  assert.deepEqual(ofBAndC([], { engine: 'pbft' }), ['b a c', 'c a b']);
});

test('failover.protect cannot be set while a host would ignore it', () => {
  assert.match(protectionSettingRefusal(logWith(['b']))?.message ?? '', /0\.4\.0 .* on b$/);
  assert.equal(protectionSettingRefusal(logWith([])), null);
});

test('a round repeats only the oldest questions, and all to a host whose answer has changed', () => {
  const answers = new AdmissionAnswers();
  const questions = Array.from({ length: 3 * REPEATED_QUESTIONS_MAX }, (_, at) => {
    return { vm: `vm${at}`, host: 'b', version: '1' };
  });
  const askedInRound = (answer: AdmitAnswer): readonly string[] => {
    answers.age();
    return questions.flatMap((question) => {
      if (answers.find(question) !== null) return [];
      answers.add(question, answer);
      return question.vm;
    });
  };
  const all = askedInRound(ADMITS);
  assert.equal(all.length, questions.length);
  const rounds = [1, 2, 3].map(() => askedInRound(ADMITS));
  assert.deepEqual(rounds.flat(), all);
  assert.deepEqual(askedInRound(REFUSES), all);
  assert.equal(answers.find({ vm: 'vm0', host: 'b', version: '2' }), null);
});

test('room is kept for a more urgent VM only where it could start, and elsewhere if possible', () => {
  const keptFor = (vm: string, admitting: readonly string[], mayKeep = true): unknown => {
    const scene = Object.assign(new Scene(), { canFailOver: true });
    scene.setPriority('w', 'urgent');
    const survey = surveyed({ a: [], c: [] });
    assert.ok(survey.type === 'surveyed');
    const ask = (_: string, host: string) =>
      call<AdmitAnswer>((done) => done(succeeded(admitting.includes(host) ? ADMITS : REFUSES)));
    let kept: unknown;
    const keeping = keepRoomForUrgentVms(vm, 'a', survey.cluster, scene.known, ask, () => mayKeep);
    runStepsWithoutClock(keeping, (end) => {
      kept = end.ok ? (end.value.keptRoom ?? []) : end.error;
    });
    return kept;
  };
  assert.deepEqual(keptFor('v', ['a', 'c']), [{ vm: 'w', host: 'c' }]);
  assert.deepEqual(keptFor('v', ['a']), [{ vm: 'w', host: 'a' }]);
  assert.deepEqual(keptFor('v', []), []);
  assert.deepEqual(keptFor('w', ['a', 'c']), []);
  assert.deepEqual(keptFor('v', ['a'], false), []);
});

test('room is kept for five minutes, and again for a later wait', () => {
  const limit = new KeptRoomLimit(() => 120_000);
  const allowsAt = (minute: number): boolean => limit.allows('w', minute * 60e6);
  assert.deepEqual([0, 4, 5, 9, 15].map(allowsAt), [true, true, false, false, true]);
});
