import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  chooseEncoding,
  type EncodingFacts,
  encoderRateOf,
  isBandwidthProbeUseful,
} from '../../../src/protocols/link/encoding.ts';

const FRESH: EncodingFacts = {
  mode: 'datacenter',
  isModePinned: false,
  networkBytesPerSec: null,
  encoderBytesPerSec: 400e6,
  limitBytesPerSec: 0,
  isEncodingForced: false,
};

/** `raw`, or the wire's rate in MB/s. */
function chosen(facts: Partial<EncodingFacts>): string {
  const policy = chooseEncoding({ ...FRESH, ...facts });
  if (policy.kind !== 'adaptive') return policy.kind;
  const { wireBytesPerSec: wire } = policy;
  return `encoded at ${wire === undefined ? 'any rate' : wire / 1e6}`;
}

test('pages are encoded instead of sent raw if the network or a bandwidth limit is slower than encoding', () => {
  assert.equal(chosen({}), 'raw');
  assert.equal(chosen({ networkBytesPerSec: 1180e6 }), 'raw');
  assert.equal(chosen({ networkBytesPerSec: 118e6 }), 'encoded at 118');
  assert.equal(chosen({ limitBytesPerSec: 500e6 }), 'raw');
  assert.equal(chosen({ limitBytesPerSec: 30e6 }), 'encoded at 30');
  assert.equal(chosen({ networkBytesPerSec: 1180e6, limitBytesPerSec: 30e6 }), 'encoded at 30');
  assert.equal(chosen({ networkBytesPerSec: 118e6, limitBytesPerSec: 30e6 }), 'encoded at 30');
  assert.equal(chosen({ networkBytesPerSec: 12e6, limitBytesPerSec: 30e6 }), 'encoded at 12');
});

test('whether a fast network is worth encoding for follows from the idle cores and their speed', () => {
  const on = (networkBytesPerSec: number, host: object, isCpuLimited = false): string => {
    const capacity = { bytesPerSecPerCore: 400e6, idleCores: 9, threadsMax: 16, ...host };
    return chosen({
      networkBytesPerSec,
      encoderBytesPerSec: encoderRateOf(capacity, isCpuLimited),
    });
  };
  assert.equal(on(1180e6, {}), 'encoded at 1180');
  assert.equal(on(11_800e6, {}), 'raw');
  assert.equal(on(1180e6, { idleCores: 3 }), 'raw');
  assert.equal(on(1180e6, { threadsMax: 2 }), 'raw');
  assert.equal(on(1180e6, { bytesPerSecPerCore: 100e6 }), 'raw');
  assert.equal(on(1180e6, {}, true), 'raw');
  assert.equal(on(118e6, { idleCores: 0 }), 'encoded at 118');
});

test('a link in hybrid mode encodes pages until a high network rate has been measured', () => {
  for (const isPinned of [false, true]) {
    const hybrid = { mode: 'hybrid', isModePinned: isPinned } as const;
    assert.equal(chosen(hybrid), 'encoded at any rate');
    assert.equal(chosen({ ...hybrid, networkBytesPerSec: 300e6 }), 'encoded at 300');
    assert.equal(chosen({ ...hybrid, networkBytesPerSec: 1180e6 }), 'raw');
  }
});

test('an internet link always encodes pages, and a pinned datacenter link only to help convergence', () => {
  assert.equal(chosen({ mode: 'internet', networkBytesPerSec: 1180e6 }), 'encoded at 1180');
  const pinned = { isModePinned: true, networkBytesPerSec: 118e6, limitBytesPerSec: 30e6 };
  assert.equal(chosen(pinned), 'raw');
  assert.equal(chosen({ ...pinned, isEncodingForced: true }), 'encoded at 30');
});

test('the network is probed only if its rate could change whether pages are encoded', () => {
  const isProbed = (facts: Partial<EncodingFacts>): boolean =>
    isBandwidthProbeUseful({ ...FRESH, ...facts });
  assert.ok(isProbed({}) && isProbed({ limitBytesPerSec: 500e6 }));
  assert.ok(!isProbed({ limitBytesPerSec: 30e6 }));
  assert.ok(!isProbed({ isModePinned: true }));
  assert.ok(!isProbed({ mode: 'internet' }));
});
