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
import { DwcpError, failed, type Outcome, succeeded } from '../../src/util/errors.ts';
import { asReceived, tryDecode } from '../../src/util/protobuf.ts';
import { fc } from '../util/fast-check.ts';
import { ANSWERS, REQUESTS } from './call-wire-messages.ts';

type CallType = CallRequest['type'];

const TYPES = Object.keys(REQUESTS) as CallType[];
const IDENTITY = { isDevice: true, issued: ['wwid:1'], inode: null, probe: null };
const VOLUME = { file: '/dev/sdb', identity: IDENTITY };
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

test('every request arrives as it was sent', () => {
  for (const type of TYPES) {
    const property = fc.property(REQUESTS[type], (fields) => {
      const wire = requestToWire({ type, ...fields });
      assertValue(readRequest(type, wire), { type, ...fields });
    });
    fc.assert(property, { numRuns: 30 });
  }
});

test('every answer arrives as it was sent', () => {
  for (const type of TYPES) {
    const property = fc.property(ANSWERS[type] ?? fc.constant(undefined), (value) => {
      const wire = answerToWire({ type }, succeeded(value));
      assert.equal(readRequest(type, wire), null);
      assertValue(readAnswer(type, wire), value);
    });
    fc.assert(property, { numRuns: 30 });
  }
  const refusal = failed(new DwcpError('ERR_DWCP_NO_ROOM', 'no memory', { hint: 'Free some.' }));
  assert.deepEqual(readAnswer('start', answerToWire({ type: 'start' }, refusal)), refusal);
});

test('a request beyond a bound is refused', () => {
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
    assert.equal(readRequest(request.type, requestToWire(request))?.ok, false);
});

test('a missing or malformed answer never passes for one that found nothing', () => {
  for (const type of Object.keys(ANSWERS) as CallType[])
    assert.equal(readAnswer(type, {}).ok, false, type);
  assert.equal(readAnswer('fence', { answer: {} }).ok, false);
  assert.equal(readAnswer('findTargetUser', { answer: { findTargetUser: {} } }).ok, false);
});

test('a request of a later release, or for the other actor, is refused and not taken for another', () => {
  assert.equal(readRequest('start', { request: {} })?.ok, false);
  assert.equal(readRequest('identifyTarget', { request: { start: { vm: 'web' } } })?.ok, false);
});

test('no damaged message makes a decoder throw', () => {
  const sound = fc.constantFrom(...TYPES).chain((type) =>
    fc.oneof(
      REQUESTS[type].map((fields) => requestToWire({ type, ...fields })),
      (ANSWERS[type] ?? fc.constant(null)).map((value) => ({ answer: { [type]: value } })),
    ),
  );
  const damaged = fc.tuple(sound, fc.nat(), fc.nat(255)).map(([wire, at, byte]) => {
    const bytes = dwcp.VmCall.encode(wire).finish();
    bytes[at % bytes.length] = byte;
    return tryDecode(dwcp.VmCall, bytes) ?? asReceived(dwcp.VmCall, {});
  });
  const property = fc.property(damaged, (wire) => {
    for (const protocol of [VM_CALLS, VOLUME_CALLS]) requestFromWire<CallRequest>(protocol, wire);
    for (const type of TYPES)
      answerFromWire(protocolOf(type), { peer: 'b', request: { type } }, wire);
  });
  fc.assert(property, { numRuns: 300 });
});
