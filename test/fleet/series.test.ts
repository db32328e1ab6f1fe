import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Registry } from 'prom-client';
import { addFleetSeries } from '../../src/agent/telemetry/fleet.ts';
import type { GroupMember } from '../../src/api.ts';

test('the staleness metric is the age of the oldest host record, ignoring dead hosts, at every scrape', async () => {
  const members = [
    { health: 'alive', record: { ageMs: 1_000, isStale: false } },
    { health: 'suspect', record: { ageMs: 31_500, isStale: true } },
    { health: 'dead', record: { ageMs: 900_000, isStale: true } },
  ] as GroupMember[];
  const registry = new Registry();
  addFleetSeries(registry, { groupMembers: () => members });
  for (const text of [await registry.metrics(), await registry.metrics()]) {
    assert.match(text, /^dwcp_host_record_staleness_seconds 31.5$/m);
    assert.match(text, /^dwcp_host_records\{state="stale"\} 2$/m);
  }
});
