import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReturnPathFilter } from '../../../src/protocols/vmm/return-path.ts';
import { fc } from '../../util/fast-check.ts';

function message(type: number, data: readonly number[]): number[] {
  return [type >> 8, type & 255, data.length >> 8, data.length & 255, ...data];
}

const PONG = message(2, [0, 0, 0, 1]);
const SHUT_OK = message(1, [0, 0, 0, 0]);
const REQUEST = message(3, [...new Array(12).fill(7), 3, 97, 98, 99]);
const SWITCH_ACK = message(7, []);
const CONVERSATION = [...PONG, ...REQUEST, ...SWITCH_ACK, ...SHUT_OK];
const PASSED = [...PONG, ...REQUEST, ...SWITCH_ACK];

function run(parts: readonly number[][]): { forward: number[]; loaded: boolean } {
  const path = new ReturnPathFilter();
  const forward: number[] = [];
  let loaded = false;
  for (const part of parts) {
    const step = path.push(Uint8Array.from(part));
    forward.push(...step.bytesToForward);
    loaded = step.isVmLoaded;
  }
  return { forward, loaded };
}

test('SHUT(0) is withheld and everything before it is forwarded, wherever the input is split', () => {
  for (let cut = 0; cut <= CONVERSATION.length; cut += 1) {
    const result = run([CONVERSATION.slice(0, cut), CONVERSATION.slice(cut)]);
    assert.deepEqual(result, { forward: PASSED, loaded: true });
  }
  assert.deepEqual(run(CONVERSATION.map((byte) => [byte])), { forward: PASSED, loaded: true });
});

test('no byte of a partially received SHUT(0) is forwarded', () => {
  assert.deepEqual(run([CONVERSATION.slice(0, -1)]), { forward: PASSED, loaded: false });
});

test('a SHUT with an error status is forwarded and is not treated as a successful load', () => {
  const path = new ReturnPathFilter();
  const step = path.push(Uint8Array.from(message(1, [0, 0, 0, 1])));
  assert.deepEqual([...step.bytesToForward], message(1, [0, 0, 0, 1]));
  assert.equal(step.isVmLoaded, false);
  assert.equal(step.failureStatus, 1);
});

test('unknown types, wrong lengths and messages after SHUT(0) fail with an error code', () => {
  const hostile = [
    message(0, []),
    message(5, [0]),
    message(8, []),
    message(1, [0, 0]),
    message(3, new Array(300).fill(0)),
    [...SHUT_OK, ...PONG],
  ];
  for (const bytes of hostile) {
    assert.throws(() => run([bytes]), { code: 'ERR_DWCP_PROTOCOL' });
  }
});

test('after the commit the source receives SHUT(0), even one that arrived earlier', () => {
  const late = new ReturnPathFilter();
  assert.deepEqual([...late.releaseLoadedMessage()], []);
  assert.deepEqual([...late.push(Uint8Array.from(CONVERSATION)).bytesToForward], CONVERSATION);
  const early = new ReturnPathFilter();
  assert.deepEqual([...early.push(Uint8Array.from(CONVERSATION)).bytesToForward], PASSED);
  assert.deepEqual([...early.releaseLoadedMessage()], SHUT_OK);
  assert.deepEqual([...early.releaseLoadedMessage()], []);
});

test('malformed input causes only an error with a code or a bounded wait', () => {
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 64 }), (bytes) => {
      try {
        new ReturnPathFilter().push(bytes);
      } catch (error) {
        assert.equal((error as { code?: string }).code, 'ERR_DWCP_PROTOCOL');
      }
    }),
    { numRuns: 500 },
  );
});

test("a replacement QEMU's repeated messages are not forwarded, and the first QEMU's partial message is dropped", () => {
  const path = new ReturnPathFilter();
  const forwarded = (bytes: readonly number[]): number[] => [
    ...path.push(Uint8Array.from(bytes)).bytesToForward,
  ];
  assert.deepEqual(forwarded([...PONG, ...REQUEST.slice(0, 6)]), PONG);
  path.onQemuReplaced();
  assert.deepEqual(forwarded([...PONG, ...REQUEST]), REQUEST);
  const second = message(2, [0, 0, 0, 2]);
  assert.deepEqual(forwarded([...second, ...SHUT_OK]), second);
});
