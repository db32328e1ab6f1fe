/**
 * Commits, each synced to disk. The load comes from inside the leader's process, as in a program that
 * embeds dwcp, and from a client over gRPC, as etcd's does. After each load every member must have
 * applied exactly the requested operations.
 */
import { assert } from '../../src/util/assert.ts';
import { formatBytes } from '../../src/util/units.ts';
import type { BenchResult, Floor } from '../document.ts';
import type { EtcdGroup } from '../peers/etcd.ts';
import { commitFloor } from './floor.ts';
import type { LoadClient } from './kv/load-client.ts';
import type { RaftGroup } from './raft-group.ts';
import { type LoadContender, resultOfFigure, runInterleaved, type Scale } from './runs.ts';

interface Testbed {
  readonly group: RaftGroup;
  readonly etcd: EtcdGroup | null;
  readonly client: LoadClient;
}

interface Cell {
  readonly valueBytes: number;
  readonly inflight: number;
  readonly floor: Floor;
}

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
      results.push(...(await measureCell(testbed, { valueBytes, inflight, floor }, scale)));
    }
  }
  return results;
}

async function measureCell(
  testbed: Testbed,
  cell: Cell,
  scale: Scale,
): Promise<readonly BenchResult[]> {
  const { valueBytes, inflight } = cell;
  const what = `members=${testbed.group.ids.length} value=${formatBytes(valueBytes)} in-flight=${inflight}`;
  const { etcd } = testbed;
  const contenders = [embedded(testbed, cell, scale), overGrpc(testbed, cell, scale)];
  if (etcd !== null) contenders.push(ofEtcd(testbed, etcd, cell, scale));
  const [inside = [], client = [], theirs = []] = await runInterleaved(what, contenders, scale);
  const peer = etcd === null ? null : { name: etcd.name, figures: theirs };
  const results = [];
  for (const [clientKind, ours] of [
    ['embedded', inside],
    ['gRPC client', client],
  ] as const) {
    const name = `${clientKind} ${what}`;
    results.push(
      resultOfFigure(
        {
          case: `${name}: commit p50`,
          unit: 'us',
          higherIsBetter: false,
          take: ({ p50Us }) => p50Us,
          ...(inflight === 1 ? { floor: cell.floor } : {}),
        },
        ours,
        peer,
      ),
      resultOfFigure(
        { case: `${name}: commit p99`, unit: 'us', higherIsBetter: false, take: (f) => f.p99Us },
        ours,
        peer,
      ),
      resultOfFigure(
        {
          case: `${name}: commits`,
          unit: 'commits/s',
          higherIsBetter: true,
          take: ({ perSecond }) => perSecond,
        },
        ours,
        peer,
      ),
    );
  }
  return results;
}

function embedded(
  { group }: Testbed,
  { inflight, valueBytes }: Cell,
  { seconds }: Scale,
): LoadContender {
  return {
    name: 'dwcp embedded',
    run: async () => group.load(await group.leader(), group.plan(inflight, seconds, valueBytes)),
  };
}

function overGrpc(
  { group, client }: Testbed,
  { inflight, valueBytes }: Cell,
  scale: Scale,
): LoadContender {
  return {
    name: 'dwcp over gRPC',
    run: async () => {
      const plan = group.plan(inflight, scale.seconds, valueBytes);
      const address = group.addressOf(await group.leader());
      const figures = await client.run({ ...plan, address, operation: 'put' });
      await group.applied(plan, figures.operations);
      return figures;
    },
  };
}

function ofEtcd(
  { client }: Testbed,
  etcd: EtcdGroup,
  { inflight, valueBytes }: Cell,
  { seconds }: Scale,
): LoadContender {
  return {
    name: etcd.name,
    run: async () => {
      const address = await etcd.leaderAddress();
      const before = await etcd.revision();
      const plan = { inflight, seconds, valueBytes, first: before, address };
      const figures = await client.run({ ...plan, operation: 'put' });
      const applied = (await etcd.revision()) - before;
      assert(applied === figures.operations, `etcd applied ${applied} of ${figures.operations}`);
      await etcd.checkValues();
      return figures;
    },
  };
}
