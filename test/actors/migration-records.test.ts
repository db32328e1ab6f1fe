import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PLACEHOLDER_PARAMETERS } from '../../src/actors/migration/parameters.ts';
import { decodeOutgoing, encodeRecordValue } from '../../src/actors/migration/records.ts';
import type { OutgoingMigrationRecord } from '../../src/protocols/migration/types.ts';

const WITHOUT_OPTIONS: OutgoingMigrationRecord = {
  to: 'b',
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

test("an outgoing migration's record without options, as earlier releases wrote it, can still be loaded", () => {
  assert.deepEqual(storeAndLoad(WITHOUT_OPTIONS), WITHOUT_OPTIONS);
});

test("an outgoing migration's record stores the migration options, and drops unknown properties passed with them", () => {
  const asked = { to: 'b', maxBandwidth: 1000, throttlePercentMax: 50, allowPostcopy: true };
  const withTicket = { ...asked, ticket: 1n };
  const loaded = storeAndLoad({ ...WITHOUT_OPTIONS, asked: withTicket });
  assert.deepEqual(loaded, { ...WITHOUT_OPTIONS, asked });
});

test("an outgoing migration's record has the keys that every release reads", () => {
  const stored = encodeRecordValue({ kind: 'outgoing', value: WITHOUT_OPTIONS });
  const keys = Object.keys(JSON.parse(new TextDecoder().decode(stored)));
  assert.deepEqual(keys.sort(), ['reference', 'terms', 'to']);
});
