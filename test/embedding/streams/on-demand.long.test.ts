import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { BASE_PROTOCOLS } from '../../../src/actors/assembly/spawn.ts';
import { ActorRestartTracker } from '../../../src/actors/embedder/restart-tracker.ts';
import { EmbedderStreams } from '../../../src/actors/embedder/streams/facade.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { Streams } from '../../../src/api.ts';
import { PendingCalls } from '../../../src/util/pending-calls.ts';
import { Group, refusal } from '../../sim/agent-group.ts';

const STEP_US = 100_000;
/** An unused link closes after 20 s. */
const IDLE_US = 40_000_000;

test('in a large cluster, a stream opens a link on demand and keeps it open while idle', async () => {
  const hosts = [...'abcdefghijkl'];
  const others = hosts.slice(1);
  const facades = new Map(
    hosts.map((id) => [id, new EmbedderStreams({ id }, new ActorRestartTracker())]),
  );
  const group = new Group([...hosts], ['a'], others, {
    meshHostsMax: 3,
    streams: 1,
    resumeGraceMs: 0,
    protocols: ({ name }) => [...BASE_PROTOCOLS, ...(facades.get(name)?.protocols ?? [])],
  });
  const streamsOf = (host: string): Streams =>
    (facades.get(host) as EmbedderStreams).start({
      node: { id: host } as DwcpNode,
      calls: new PendingCalls(),
      onException: assert.fail,
    });
  const run = async (forUs: number): Promise<void> => {
    for (let us = 0; us < forUs; us += STEP_US) {
      group.world.run(group.world.nowUs + STEP_US);
      await setImmediate();
    }
  };
  await run(1_000_000);
  group.until(() => group.node('a').ownership.group().leader !== null, 'a leader');
  for (const host of others) assert.equal(refusal(group.join(host, 'a')), 'done');
  await run(2_000_000);
  const unlinked = others.flatMap((from) =>
    others.flatMap((to) =>
      to === from || group.node(from).view.links.has(to) ? [] : { from, to },
    ),
  );
  const { from, to } = unlinked.at(-1) ?? assert.fail('all hosts are linked');

  streamsOf(to).accept('x', ({ stream }) => stream.resume());
  const opening = streamsOf(from).open(to, 'x');
  await run(IDLE_US);
  assert.equal(group.world.violation, null);
  // Without a grace period, the stream would have failed as soon as its link closed.
  assert.equal((await opening).errored, null);
});
