import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  DestinationQemuStartup,
  type StartupEffect,
  type StartupOptions,
} from '../../../src/protocols/qemu/destination/startup.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';

const dataPathOptions = { isDirectOffered: true, mayPostcopy: false };
const PREPARES = ['launch', 'configure'];
const WAITS = ['connectNetworks', 'waiting'];

function nameOf(effect: StartupEffect): string {
  if (effect.type !== 'execute') return effect.type;
  return 'exit-on-error' in effect.args ? 'listen and outlive' : 'listen';
}

/**
 * Runs the start-up machine to its end. The request named `refused` fails, and all others succeed.
 */
function start(options: Partial<StartupOptions>, refused = '', hasSharedRam = true): string[] {
  const machine = new DestinationQemuStartup({
    dataPathOptions,
    hasPreviousQemu: false,
    agreedPath: null,
    ...options,
  });
  const names: string[] = [];
  for (let [effect] = machine.step({ type: 'start' }); effect !== undefined; ) {
    names.push(nameOf(effect));
    if (effect.type === 'waiting' || effect.type === 'failed') break;
    const outcome =
      nameOf(effect) === refused
        ? failed(new DwcpError('ERR_DWCP_QMP', 'no'))
        : succeeded({ hasSharedRam, streamPath: '/in' });
    [effect] = machine.step({ type: effect.type === 'launch' ? 'launched' : 'answer', outcome });
  }
  return names;
}

test('exit-on-error is turned off only on the direct (shared RAM) path, and a QEMU that rejects the option still starts', () => {
  assert.deepEqual(start({}), [...PREPARES, 'listen and outlive', ...WAITS]);
  assert.deepEqual(start({}, '', false), [...PREPARES, 'listen', ...WAITS]);
  const older = start({}, 'listen and outlive');
  assert.deepEqual(older, [...PREPARES, 'listen and outlive', 'listen', ...WAITS]);
});

test('a previous destination QEMU is killed before a new one is launched, and a failed kill fails the start', () => {
  const agreedPath = { kind: 'direct', reason: null } as const;
  assert.deepEqual(start({ agreedPath }).slice(0, 2), ['killAll', 'launch']);
  assert.deepEqual(start({ hasPreviousQemu: true }).slice(0, 2), ['killFormer', 'launch']);
  assert.deepEqual(start({ hasPreviousQemu: true }, 'killFormer'), [
    'killFormer',
    'killAll',
    'failed',
  ]);
});

test('a start that fails at any step leaves no process', () => {
  for (const step of ['launch', 'configure', 'listen', 'connectNetworks']) {
    assert.deepEqual(start({}, step, false).slice(-3), [step, 'killAll', 'failed']);
  }
});

test('a replacement QEMU without shared RAM cannot continue on the direct path', () => {
  const names = start({ agreedPath: { kind: 'direct', reason: null } }, '', false);
  assert.deepEqual(names, ['killAll', 'launch', 'killAll', 'failed']);
});
