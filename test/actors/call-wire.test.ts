import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import {
  answerFromWire,
  answerToWire,
  type CallRequest,
  requestFromWire,
  requestToWire,
} from '../../src/actors/call-wire.ts';
import { FORWARDED_MESSAGE_BYTES_MAX, VM_CALLS } from '../../src/actors/vms/requests.ts';
import { VOLUME_CALLS } from '../../src/actors/volumes/requests.ts';
import { missingStateError } from '../../src/protocols/vms/lost-state.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../src/util/errors.ts';
import { asReceived, tryDecode } from '../../src/util/protobuf.ts';
import { fc } from '../util/fast-check.ts';
import { ANSWERS, REQUESTS } from './call-wire-messages.ts';

type CallType = CallRequest['type'];

const [OLD, NEW] = [1, 2];
const TYPES = Object.keys(REQUESTS) as CallType[];
const IDENTITY = { isDevice: true, issued: ['wwid:1'], inode: null, probe: null };
const VOLUME = { file: '/dev/sdb', identity: IDENTITY };
const TARGET = { ...VOLUME, machine: 'm', localId: '8:16' };
const DISK = { location: '/dev/sdb', servers: [], isShared: true, isShareable: false };
const FIND_WRITERS = { type: 'findWriters', vm: 'web', starter: 'a', disks: [DISK] } as const;
const ADMIN = { type: 'admin', method: 'cancel', operator: 'root' } as const;

function protocolOf(type: CallType): Parameters<typeof requestFromWire<CallRequest>>[0] {
  return type in VOLUME_CALLS.answerSchemas ? VOLUME_CALLS : VM_CALLS;
}

function readRequest(type: CallType, wire: dwcp.IVmCall): Outcome<unknown> | null {
  return requestFromWire(protocolOf(type), asReceived(dwcp.VmCall, wire));
}

function readAnswer(type: CallType, wire: dwcp.IVmCall): Outcome<unknown> {
  const call = { peer: 'b', request: { type } };
  return answerFromWire(protocolOf(type), call, asReceived(dwcp.VmCall, wire));
}

/** Without prototypes and undefined fields. */
function plain(value: unknown): unknown {
  if (value instanceof Uint8Array || Array.isArray(value)) return [...value].map(plain);
  if (typeof value !== 'object' || value === null) return value;
  const entries = Object.entries(value).filter(([, each]) => each !== undefined);
  return Object.fromEntries(entries.map(([key, each]) => [key, plain(each)]));
}

function assertValue(outcome: Outcome<unknown> | null, expected: unknown): void {
  assert.deepEqual(plain(outcome), plain(succeeded(expected)));
}

for (const version of [OLD, NEW]) {
  test(`every request arrives as it was sent in protocol version ${version}`, () => {
    for (const type of TYPES) {
      const marks = version === OLD && type === 'findWriters' && { wantsRefusal: true };
      const property = fc.property(REQUESTS[type], (fields) => {
        const wire = requestToWire({ type, ...fields }, version);
        assert.deepEqual(Object.keys(wire), [version === OLD ? 'requestJson' : 'request']);
        assertValue(readRequest(type, wire), { type, ...fields, ...marks });
      });
      fc.assert(property, { numRuns: 30 });
    }
  });

  test(`every answer arrives as it was sent in protocol version ${version}`, () => {
    for (const type of TYPES) {
      const property = fc.property(ANSWERS[type] ?? fc.constant(undefined), (value) => {
        const wire = answerToWire({ type }, succeeded(value), version);
        assert.equal(readRequest(type, wire), null);
        assertValue(readAnswer(type, wire), value);
      });
      fc.assert(property, { numRuns: 30 });
    }
    const refusal = failed(new DwcpError('ERR_DWCP_NO_ROOM', 'no memory', { hint: 'Free some.' }));
    // The comparison includes the error's class.
    for (const each of [refusal, failed(missingStateError('web', 'no NVRAM'))])
      assert.deepEqual(readAnswer('start', answerToWire({ type: 'start' }, each, version)), each);
  });

  test(`a request beyond a bound is refused in protocol version ${version}`, () => {
    const requests = [
      { type: 'start', vm: '' },
      { type: 'stop', vm: 'web', force: true, epoch: 2 ** 60 },
      { type: 'vouch', vm: 'web', heir: 'not a host' },
      { type: 'guard', vm: 'web', uuid: 'x', adopter: 'a' },
      { ...FIND_WRITERS, disks: Array(1025).fill(DISK) },
      { ...ADMIN, message: new Uint8Array(FORWARDED_MESSAGE_BYTES_MAX + 1) },
      { ...ADMIN, message: new Uint8Array(), operator: '' },
      { type: 'compareVolumes', volumes: Array(513).fill(VOLUME) },
      { type: 'compareVolumes', volumes: [{ ...VOLUME, digests: Array(257).fill('') }] },
      { type: 'compareVolumes', volumes: [{ file: '/dev/sdb' }] },
      { type: 'identifyTarget', file: 'relative' },
      { type: 'findTargetUser', except: 'web' },
    ] as const;
    for (const request of requests)
      assert.equal(readRequest(request.type, requestToWire(request, version))?.ok, false);
  });
}

test('a host of 0.3.0 gets and sends the JSON that it knows', () => {
  const stop = { type: 'stop', vm: 'web', force: false, epoch: 3 } as const;
  const forms = [
    [stop, stop],
    [
      { ...ADMIN, message: Uint8Array.of(10, 1, 255) },
      { admin: { method: 'cancel', message: 'CgH/', operator: 'root' } },
    ],
    [{ type: 'compareVolumes', volumes: [VOLUME] }, [VOLUME]],
    [{ type: 'identifyTarget', file: '/dev/sdb' }, { identify: '/dev/sdb' }],
    [
      { type: 'findTargetUser', target: TARGET, except: 'web' },
      { userOf: TARGET, except: 'web' },
    ],
  ] as const;
  for (const [request, old] of forms) {
    const requestJson = JSON.stringify(old);
    assert.deepEqual(requestToWire(request, OLD), { requestJson });
    assertValue(readRequest(request.type, { requestJson }), request);
  }
  assertValue(readAnswer('findWriters', { answerJson: 'null' }), []);
  assertValue(readAnswer('admin', { answerJson: '"CgH/"' }), [10, 1, 255]);
});

test('a missing or malformed answer never passes for one that found nothing', () => {
  const wires = [{}, { answerJson: '{"vm":7}' }, { answerJson: '[7]' }, { answerJson: '"?"' }];
  for (const type of Object.keys(ANSWERS) as CallType[])
    for (const wire of wires) assert.equal(readAnswer(type, wire).ok, false, type);
  assert.equal(readAnswer('fence', { answer: {} }).ok, false);
  assert.equal(readAnswer('findTargetUser', { answer: { findTargetUser: {} } }).ok, false);
});

test('a request of a later release, or for the other actor, is refused and not taken for another', () => {
  assert.equal(readRequest('start', { request: {} })?.ok, false);
  assert.equal(readRequest('identifyTarget', { request: { start: { vm: 'web' } } })?.ok, false);
});

test('no damaged message and no JSON makes a decoder throw', () => {
  const sound = fc.constantFrom(...TYPES).chain((type) =>
    fc.oneof(
      REQUESTS[type].map((fields) => requestToWire({ type, ...fields }, NEW)),
      (ANSWERS[type] ?? fc.constant(null)).map((value) => ({ answer: { [type]: value } })),
    ),
  );
  const damaged = fc.tuple(sound, fc.nat(), fc.nat(255)).map(([wire, at, byte]) => {
    const bytes = dwcp.VmCall.encode(wire).finish();
    bytes[at % bytes.length] = byte;
    return tryDecode(dwcp.VmCall, bytes) ?? asReceived(dwcp.VmCall, {});
  });
  const key = fc.constantFrom('type', 'admin', 'identify', 'userOf', 'message');
  const json = fc
    .oneof(
      fc.string(),
      fc.json(),
      fc.dictionary(key, fc.jsonValue()).map((each) => JSON.stringify(each)),
    )
    .map((text) => asReceived(dwcp.VmCall, { requestJson: text, answerJson: text }));
  const property = fc.property(fc.oneof(damaged, json), (wire) => {
    for (const protocol of [VM_CALLS, VOLUME_CALLS]) requestFromWire<CallRequest>(protocol, wire);
    for (const type of TYPES)
      answerFromWire(protocolOf(type), { peer: 'b', request: { type } }, wire);
  });
  fc.assert(property, { numRuns: 300 });
});
