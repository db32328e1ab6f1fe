import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { LinkMode } from '../../../src/ports/link-mode.ts';
import {
  MODE_SWITCH_STEPS,
  ModeSwitch,
  type ModeSwitchEffect,
  type ModeSwitchInput,
  type ModeSwitchStep,
} from '../../../src/protocols/link/mode-switch.ts';

const TIMEOUT_US = 1000;

/**
 * One side of the switch. It performs every step unless set to fail, and records the effects it was
 * given.
 */
class Side {
  readonly core = new ModeSwitch('datacenter', TIMEOUT_US);
  readonly mode = new Map<ModeSwitchStep, LinkMode>(
    MODE_SWITCH_STEPS.map((step) => [step, 'datacenter']),
  );
  readonly steps: string[] = [];
  readonly effects: ModeSwitchEffect[] = [];
  /** The step that fails, and how often. */
  fails: { step: ModeSwitchStep; mode: LinkMode; times: number } | null = null;

  run(input: ModeSwitchInput): void {
    this.#perform(this.core.step(input));
  }

  outcomes(): string[] {
    return this.effects
      .map(({ type }) => type)
      .filter((type) => type !== 'tell' && type !== 'answer');
  }

  take<T extends 'tell' | 'answer'>(type: T): ModeSwitchEffect & { type: T } {
    const index = this.effects.findIndex((effect) => effect.type === type);
    assert.ok(index >= 0, `no ${type}`);
    return this.effects.splice(index, 1)[0] as ModeSwitchEffect & { type: T };
  }

  modes(): string[] {
    return [...new Set(this.mode.values())];
  }

  #perform(effects: readonly ModeSwitchEffect[]): void {
    for (const effect of effects) {
      if (effect.type !== 'apply') {
        this.effects.push(effect);
        continue;
      }
      const { step, mode } = effect;
      const isFailing = this.fails?.step === step && this.fails.mode === mode;
      if (isFailing && this.fails !== null && this.fails.times > 0) {
        this.fails.times -= 1;
        this.run({ type: 'applied', nowUs: 0, step, error: 'refused' });
      } else {
        this.mode.set(step, mode);
        this.steps.push(`${step} ${mode}`);
        this.run({ type: 'applied', nowUs: 0, step, error: null });
      }
    }
  }
}

function begin(lead: Side, to: LinkMode = 'internet'): void {
  lead.run({ type: 'begin', nowUs: 0, to, forced: false, reason: 'far' });
}

/** Delivers the leading side's message to the follower, and the reply back. */
function deliver(lead: Side, follow: Side): void {
  const { attempt, to, reason } = lead.take('tell');
  follow.run({ type: 'requested', nowUs: 0, attempt, to, reason });
  const answer = follow.take('answer');
  lead.run({ type: 'answered', nowUs: 0, attempt: answer.attempt, error: answer.error });
}

test('both sides run every step of a mode switch in order and end in the same mode', () => {
  const [lead, follow] = [new Side(), new Side()];
  begin(lead);
  assert.deepEqual(
    lead.steps,
    MODE_SWITCH_STEPS.map((step) => `${step} internet`),
  );
  assert.equal(lead.core.isIdle, false, 'the peer was not heard yet');
  deliver(lead, follow);
  assert.deepEqual(follow.steps, lead.steps);
  assert.deepEqual(lead.outcomes(), ['inForce', 'waitUntil', 'agreed']);
  assert.deepEqual(follow.outcomes(), ['inForce', 'agreed']);
  assert.deepEqual([lead.core.mode, follow.core.mode], ['internet', 'internet']);
  assert.ok(lead.core.isIdle && follow.core.isIdle);
});

test('if a step fails locally, earlier steps are rolled back in reverse and the peer is not notified', () => {
  for (const [index, step] of MODE_SWITCH_STEPS.entries()) {
    const lead = new Side();
    lead.fails = { step, mode: 'internet', times: 1 };
    begin(lead);
    const back = MODE_SWITCH_STEPS.slice(0, index + 1).reverse();
    assert.deepEqual(
      lead.steps.slice(index),
      back.map((each) => `${each} datacenter`),
    );
    assert.deepEqual(lead.outcomes(), ['rolledBack']);
    assert.ok(lead.effects.every(({ type }) => type !== 'tell'));
    assert.deepEqual([lead.modes(), lead.core.mode], [['datacenter'], 'datacenter']);
    assert.ok(lead.core.isIdle);
  }
});

test('if a step fails at the peer, the mode switch is rolled back on both sides', () => {
  for (const step of MODE_SWITCH_STEPS) {
    const [lead, follow] = [new Side(), new Side()];
    follow.fails = { step, mode: 'internet', times: 1 };
    begin(lead);
    deliver(lead, follow);
    deliver(lead, follow);
    assert.deepEqual([lead.modes(), follow.modes()], [['datacenter'], ['datacenter']]);
    assert.deepEqual([lead.core.mode, follow.core.mode], ['datacenter', 'datacenter']);
    assert.deepEqual(lead.outcomes(), ['inForce', 'waitUntil', 'rolledBack']);
    assert.deepEqual(follow.outcomes(), ['rolledBack']);
  }
});

test('a peer that does not reply in time is told to roll back, since it may have switched', () => {
  const [lead, follow] = [new Side(), new Side()];
  begin(lead);
  const first = lead.take('tell');
  follow.run({ type: 'requested', nowUs: 0, attempt: first.attempt, to: first.to, reason: '' });
  const lateAnswer = follow.take('answer');
  lead.run({ type: 'late', nowUs: TIMEOUT_US });
  lead.run({ type: 'answered', nowUs: 0, attempt: lateAnswer.attempt, error: null });
  assert.equal(lead.core.mode, 'datacenter', 'the late answer is of another attempt');
  deliver(lead, follow);
  assert.deepEqual([lead.modes(), follow.modes()], [['datacenter'], ['datacenter']]);
});

test('a mode switch that can be neither completed nor rolled back restarts the link', () => {
  const lead = new Side();
  lead.fails = { step: 'codecs', mode: 'internet', times: 1 };
  const failing = lead.run.bind(lead);
  lead.run = (input) => {
    if (input.type === 'applied' && input.step === 'transport' && lead.steps.length > 1) {
      failing({ ...input, error: 'gone' });
    } else failing(input);
  };
  begin(lead);
  assert.deepEqual(lead.outcomes(), ['restart']);
});

test('after a link is lost during a mode switch, the mode is sent again and both sides agree on it', () => {
  const [lead, follow] = [new Side(), new Side()];
  begin(lead);
  lead.take('tell');
  lead.run({ type: 'linkLost', nowUs: 0 });
  assert.ok(lead.core.isIdle);
  const again = lead.core.resendMode();
  assert.ok(again.type === 'tell' && again.to === 'internet');
  const { attempt, to, reason } = again;
  follow.run({ type: 'requested', nowUs: 0, attempt, to, reason });
  assert.equal(follow.core.mode, 'internet');
  const told = follow.steps.length;
  follow.run({ type: 'requested', nowUs: 0, attempt, to, reason });
  assert.equal(follow.steps.length, told, 'nothing is done twice');
});
