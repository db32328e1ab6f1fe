import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simHostSigner } from '../../../sim/fleet/host-signer.ts';
import {
  decodeRecords,
  decodeReport,
  encodeRecords,
  encodeReport,
} from '../../../src/actors/sync/record-wire.ts';
import type { RecordInput } from '../../../src/protocols/sync/record-types.ts';
import { HostRecordGossip } from '../../../src/protocols/sync/records.ts';

const HOUR_US = 3.6e9;

/** Hosts a, b and c, connected in a chain. Each clock is an hour ahead of the previous host's. */
class Row {
  readonly cores = new Map<string, HostRecordGossip>();
  nowUs = 0;

  constructor() {
    for (const host of 'abc') this.start(host, 5);
  }

  start(self: string, bootCount: number): void {
    const random = { below: (count: number) => count - 1 };
    this.cores.set(
      self,
      new HostRecordGossip({ self, bootCount, random, hostSigner: simHostSigner(self) }),
    );
    this.step(self, { type: 'hosts', hosts: new Set('abc') });
    this.step(self, { type: 'peers', peers: self === 'b' ? [] : ['b'] });
  }

  step(from: string, input: RecordInput): void {
    const nowUs = this.nowUs + 'abc'.indexOf(from) * HOUR_US;
    for (const effect of this.cores.get(from)?.step({ ...input, nowUs }) ?? []) {
      assert.ok(effect.type === 'send');
      const message = decodeRecords(encodeRecords(effect.message)) ?? assert.fail();
      this.step(effect.to, { type: 'received', from, message });
    }
  }

  round(host: string, byte: number, isSignificantChange = false): void {
    this.nowUs += 2e6;
    this.step(host, { type: 'round', body: Uint8Array.of(byte), isSignificantChange });
  }

  ofA(reader: string) {
    return this.cores.get(reader)?.get('a');
  }
}

test('a record is relayed, with its correct age, to a host that has no link to its writer', () => {
  const row = new Row();
  row.round('a', 1);
  row.round('c', 0);
  assert.equal(row.ofA('c')?.writtenUs, 2 * HOUR_US + 2e6);
});

test('significant changes are published immediately, and others wait for the periodic renewal', () => {
  const row = new Row();
  row.round('a', 1);
  row.round('a', 2, true);
  for (let round = 0; round < 4; round += 1) row.round('a', 3);
  assert.equal(row.ofA('b')?.body[0], 2);
  row.round('a', 3);
  assert.equal(row.ofA('b')?.body[0], 3);
});

test('a host that lost its state publishes records that supersede those of its earlier boots', () => {
  const row = new Row();
  row.round('a', 1);
  row.start('a', 1);
  row.round('a', 2);
  row.round('a', 2);
  assert.equal(row.ofA('b')?.body[0], 2);
});

test('a peer that lags does not bring back the record of a removed host', () => {
  const row = new Row();
  row.round('a', 1);
  row.round('c', 0);
  row.step('b', { type: 'hosts', hosts: new Set('bc') });
  row.round('c', 0);
  assert.equal(row.ofA('b'), null);
});

test('malformed messages are dropped, and labels cannot inject terminal control characters', () => {
  assert.equal(decodeRecords(Uint8Array.of(0x0a, 0xff)), null);
  assert.equal(decodeRecords(encodeRecords({ type: 'digest', sums: [] })), null);
  const report = {
    ...(decodeReport(new Uint8Array()) ?? assert.fail()),
    labels: { rack: '\u001b[2J' },
  };
  assert.deepEqual(decodeReport(encodeReport(report))?.labels, { rack: '?[2J' });
});
