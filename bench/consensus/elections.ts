/**
 * The time in which a cluster without its leader commits nothing. The leader is killed with SIGKILL, and each
 * living member proposes at once. The time ends at the first moment at which any of them knows its command to
 * be applied. A planned transfer is timed by the leader that gives its place away, until the successor leads.
 */

import { setTimeout as delay } from 'node:timers/promises';
import { assert } from '../../src/util/assert.ts';
import type { BenchResult } from '../document.ts';
import { formatFigure, sideResult } from '../harness.ts';
import { atMost, median } from '../statistics.ts';
import { monotonicMs } from '../until.ts';
import type { Group } from './group.ts';
import type { Scale } from './testbed.ts';

/** An election begins between half of it and this. */
const ELECTION_MS_MAX = 300;
const VALUE_BYTES = 1024;
/** All have been heard, and any member's clock may be anywhere in its round. */
const QUIET_MS = 300;

export async function measureElections(
  group: Group,
  scale: Scale,
): Promise<readonly BenchResult[]> {
  return [await measureKills(group, scale), await measureTransfers(group, scale)];
}

async function measureKills(group: Group, { elections, onProgress }: Scale): Promise<BenchResult> {
  const name = `members=${group.ids.length}: leader killed until the next one's first commit`;
  const took: number[] = [];
  while (took.length < elections) {
    const leader = await group.leader();
    await delay(QUIET_MS);
    const killedMs = monotonicMs();
    const gone = group.kill(leader);
    const committedMs = await group.probe(VALUE_BYTES);
    await gone;
    assert((await group.leader()) !== leader, 'somebody else leads');
    took.push(committedMs - killedMs);
    onProgress(`${name}: ${formatFigure(committedMs - killedMs)} ms`);
    await group.startMember(leader);
    await group.settled();
  }
  const target = atMost('ms', 1.5 * ELECTION_MS_MAX, median(took));
  return { ...sideResult(name, 'ms', false, took), targets: [target] };
}

async function measureTransfers(
  group: Group,
  { elections, onProgress }: Scale,
): Promise<BenchResult> {
  const name = `members=${group.ids.length}: planned transfer`;
  const took: number[] = [];
  while (took.length < elections) {
    const leader = await group.leader();
    await delay(QUIET_MS);
    const others = group.ids.filter((id) => id !== leader);
    const next = others[took.length % others.length] ?? leader;
    const tookMs = await group.member(leader).call('transfer', next);
    assert((await group.leader()) === next, `${next} leads`);
    took.push(tookMs);
    onProgress(`${name}: ${formatFigure(tookMs)} ms`);
  }
  return sideResult(name, 'ms', false, took);
}
