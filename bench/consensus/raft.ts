/**
 * Raft's elections, reads and commits. The members are processes on one machine and one disk, with
 * TLS between them. A cluster of three runs in turns with etcd on the same disk.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { withCleanUp } from '../../src/lab/interruption.ts';
import type { Bench, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument } from '../harness.ts';
import { EtcdGroup } from '../peers/etcd.ts';
import { measureCommits } from './commits.ts';
import { measureElections } from './elections.ts';
import { LoadClient } from './kv/load-client.ts';
import { RaftGroup } from './raft-group.ts';
import { measureReads } from './reads.ts';
import type { Scale } from './runs.ts';

const KIB = 2 ** 10;
/** etcd's cluster has as many. */
const COMPARED_MEMBERS = 3;
const FULL = {
  members: [3, 5, 7],
  elections: 15,
  valueBytes: [KIB, 64 * KIB],
  inflight: [1, 64, 256],
  seconds: 1.5,
  repetitions: 5,
  // The first second of a process is its compiler's.
  warmups: 2,
};
const QUICK: typeof FULL = {
  members: [3],
  elections: 2,
  valueBytes: [KIB],
  inflight: [1, 16],
  seconds: 0.2,
  repetitions: 2,
  warmups: 0,
};

export const raftBench: Bench = {
  name: 'raft',
  describe: 'elections, commits and reads of 3, 5 and 7 members, against etcd',
  run: async (options) => benchDocument('raft', await measureClusters(options)),
};

async function measureClusters({ quick, onProgress }: BenchRunOptions): Promise<BenchResult[]> {
  const { members, ...sizes } = quick ? QUICK : FULL;
  const results: BenchResult[] = [];
  for (const count of members) results.push(...(await measure(count, { ...sizes, onProgress })));
  return results;
}

function measure(count: number, scale: Scale): Promise<readonly BenchResult[]> {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-bench-raft-'));
  const stops: (() => void)[] = [];
  const cleanUp = (): void => {
    for (const stop of stops) stop();
    rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
  };
  return withCleanUp(cleanUp, async () => {
    const group = await RaftGroup.start(join(directory, 'dwcp'), count);
    stops.push(() => group.stop());
    // Elections come first, while a killed member has only a short log to read again.
    const elections = await measureElections(group, scale);
    const etcd = count === COMPARED_MEMBERS ? await EtcdGroup.start(join(directory, 'etcd')) : null;
    stops.push(() => etcd?.stop());
    const client = new LoadClient();
    stops.push(() => client.close());
    // Reads come before the commits, whose history could slow etcd's reads down.
    const reads = etcd === null ? [] : await measureReads({ group, etcd, client }, scale);
    const commits = await measureCommits({ group, etcd, client }, directory, scale);
    return [...elections, ...reads, ...commits];
  });
}
