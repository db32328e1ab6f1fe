import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BARE_LAUNCH } from '../../sim/hypervisor/source/launch.ts';
import { PLACEHOLDER_PARAMETERS } from '../../src/actors/migration/parameters.ts';
import {
  decodeArrival,
  decodeFreezeRecord,
  decodeOutgoing,
  encodeRecordValue,
} from '../../src/actors/migration/records.ts';
import type { StoredRecord } from '../../src/ports/storage.ts';
import { EMPTY_LAUNCH, type Launch } from '../../src/ports/vmm/launch-data.ts';
import type { OutgoingMigrationRecord } from '../../src/protocols/migration/types.ts';

const OUTGOING: OutgoingMigrationRecord = {
  to: 'b',
  asked: { to: 'b' },
  reference: { kind: 'memory', name: 'vm', pid: 1, startTicks: 1, socketPath: '/run/vm' },
  parameters: {
    ...PLACEHOLDER_PARAMETERS,
    migrationId: 'abcdef012345',
    transferId: 1,
    guestName: 'vm',
    guestKind: 'memory',
    epoch: 2,
  },
};

function storeAndLoad(value: OutgoingMigrationRecord): OutgoingMigrationRecord {
  const stored = encodeRecordValue({ kind: 'outgoing', value });
  return decodeOutgoing({ key: 'outgoing/abcdef012345', value: stored });
}

test("an outgoing migration's record stores the migration options, and drops unknown properties passed with them", () => {
  const asked = { to: 'b', maxBandwidth: 1000, throttlePercentMax: 50, allowPostcopy: true };
  const withTicket = { ...asked, ticket: 1n };
  const loaded = storeAndLoad({ ...OUTGOING, asked: withTicket });
  assert.deepEqual(loaded, { ...OUTGOING, asked });
});

test("an outgoing migration's record has the keys that every release reads", () => {
  const stored = encodeRecordValue({ kind: 'outgoing', value: OUTGOING });
  const keys = Object.keys(JSON.parse(new TextDecoder().decode(stored)));
  assert.deepEqual(keys.sort(), ['asked', 'reference', 'terms', 'to']);
});

/** The fields that the records of every release have. */
const NAME = { migrationId: 'abcdef012345', guestName: 'vm', epoch: 2 };

function oldRecord(kind: string, fields: object): StoredRecord {
  const value = { reference: { ...OUTGOING.reference, kind }, ...fields };
  return { key: 'old', value: new TextEncoder().encode(JSON.stringify(value)) };
}

function oldOutgoing(
  guestKind: string,
  fields: object = {},
  launchJson = '{}',
): OutgoingMigrationRecord {
  const terms = {
    ...NAME,
    guestKind,
    memoryBytes: 4096,
    pageBytes: 4096,
    launchJson,
    allowPostcopy: true,
  };
  return decodeOutgoing(oldRecord(guestKind, { to: 'b', terms, ...fields }));
}

test('an outgoing migration that was stored without options keeps its limit, and rules post-copy out', () => {
  assert.deepEqual(oldOutgoing('qemu').asked, { to: 'b', allowPostcopy: false });
  assert.equal(oldOutgoing('qemu', { maxBandwidth: 1000 }).asked.maxBandwidth, 1000);
  assert.equal(oldOutgoing('qemu', { maxBandwidth: 0 }).asked.maxBandwidth, 0);
});

test('a domain whose records say nothing about its disks counts as having writable ones', () => {
  const frozen = (kind: string, fields = {}): boolean =>
    decodeFreezeRecord(oldRecord(kind, { ...NAME, to: 'b', ...fields })).hasWritableDisks;
  const diskless = { hasWritableDisks: false };
  assert.deepEqual(
    [frozen('libvirt'), frozen('libvirt', diskless), frozen('qemu')],
    [true, false, false],
  );
  const running = (kind: string, launch = {}): boolean =>
    oldOutgoing(kind, {}, JSON.stringify(launch)).parameters.launch.hasWritableDisks;
  assert.deepEqual(
    [running('libvirt'), running('libvirt', diskless), running('qemu')],
    [true, false, false],
  );
});

test('a stored migration with incomplete launch data loads, but loses the digest key that it needs to continue', () => {
  const digestKey = '5a'.repeat(16);
  const keyAfterLoad = (launch: Launch): string | undefined => {
    const parameters = { ...OUTGOING.parameters, guestKind: 'qemu', digestKey, launch } as const;
    return storeAndLoad({ ...OUTGOING, parameters }).parameters.digestKey;
  };
  assert.deepEqual([BARE_LAUNCH, EMPTY_LAUNCH].map(keyAfterLoad), [digestKey, undefined]);
});

test('an arrival that was stored without its boot still loads', () => {
  const { bootId, postcopy } = decodeArrival(oldRecord('qemu', { ...NAME, from: 'a' }));
  assert.deepEqual({ bootId, postcopy }, { bootId: undefined, postcopy: false });
});
