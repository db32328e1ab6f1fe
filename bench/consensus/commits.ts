/**
 * Commits, each synced to disk. The load comes from inside the leader's process, as in a program that
 * embeds dwcp, and from a client over gRPC, as etcd's does. After each load every member must have
 * applied exactly the requested operations.
 */
import { assert } from '../../src/util/assert.ts';
import { formatBytes } from '../../src/util/units.ts';
import type { BenchResult } from '../document.ts';
import { type Contender, resultOf } from '../harness.ts';
import { commitFloor } from './floor.ts';
import type { LoadFigures, LoadPlan } from './kv/load.ts';
import { runLoads, type Scale, type Testbed } from './testbed.ts';

/** `directory` is on the members' disk. */
export async function measureCommits(
  testbed: Testbed,
  directory: string,
  scale: Scale,
): Promise<readonly BenchResult[]> {
  const results: BenchResult[] = [];
  for (const valueBytes of scale.valueBytes) {
    const floor = await commitFloor(directory, valueBytes);
    for (const inflight of scale.inflight) {
      const what = `members=${testbed.group.ids.length} value=${formatBytes(valueBytes)} in-flight=${inflight}`;
      const contenders = contendersOf(testbed, { inflight, valueBytes, seconds: scale.seconds });
      const all = await runLoads(what, contenders, scale);
      for (const ours of all.slice(0, 2)) {
        const [name, runs] = [`${ours.name} ${what}`, [ours, ...all.slice(2)]];
        const p50Floor = inflight === 1 ? floor : null;
        results.push(
          resultOf(`${name}: commit p50`, 'us', false, runs, ({ p50Us }) => p50Us, p50Floor),
          resultOf(`${name}: commit p99`, 'us', false, runs, ({ p99Us }) => p99Us),
          resultOf(`${name}: commits`, 'commits/s', true, runs, ({ perSecond }) => perSecond),
        );
      }
    }
  }
  return results;
}

/** Our two ways in, and then etcd if it takes part. */
function contendersOf(
  { group, etcd, client }: Testbed,
  shape: Omit<LoadPlan, 'first'>,
): readonly Contender<LoadFigures>[] {
  const embedded = async () => group.loadIn(await group.leader(), shape);
  const overGrpc = () =>
    group.load(shape, async (plan) => client.call('put', await group.leaderAddress(), plan));
  const ours = [
    { name: 'embedded', run: embedded },
    { name: 'gRPC client', run: overGrpc },
  ];
  if (etcd === null) return ours;
  const ofEtcd = async (): Promise<LoadFigures> => {
    const first = await etcd.revision();
    const figures = await client.call('put', await etcd.leaderAddress(), { ...shape, first });
    const applied = (await etcd.revision()) - first;
    assert(applied === figures.operations, `etcd applied ${applied} of ${figures.operations}`);
    await etcd.checkValues();
    return figures;
  };
  return [...ours, { name: etcd.name, run: ofEtcd }];
}
