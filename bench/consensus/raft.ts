/**
 * Raft's elections, reads and commits. The members are processes on one machine and one disk, with
 * TLS between them. A cluster of three runs in turns with etcd on the same disk.
 */
import { join } from 'node:path';
import { Child } from '../child.ts';
import type { Bench, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, withDirectory } from '../harness.ts';
import { EtcdGroup } from '../peers/etcd.ts';
import { measureCommits } from './commits.ts';
import { measureElections } from './elections.ts';
import { Group } from './group.ts';
import type { LoadClient } from './kv/load-end.ts';
import { measureReads } from './reads.ts';
import type { Scale } from './testbed.ts';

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
  const group = new Group();
  const etcd = count === COMPARED_MEMBERS ? new EtcdGroup() : null;
  const client = new Child<LoadClient>(new URL('./kv/load-end.js', import.meta.url));
  const stop = () => Promise.all([group.stop(), etcd?.stop(), client.kill()]);
  return withDirectory(stop, async (directory) => {
    await group.start('raft', join(directory, 'dwcp'), count);
    // Elections come first, while a killed member has only a short log to read again.
    const elections = await measureElections(group, scale);
    await etcd?.start(join(directory, 'etcd'));
    // Reads come before the commits, whose history could slow etcd's reads down.
    const reads = await measureReads({ group, etcd, client }, scale);
    const commits = await measureCommits({ group, etcd, client }, directory, scale);
    return [...elections, ...reads, ...commits];
  });
}
