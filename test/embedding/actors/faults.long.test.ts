/** The delivery guarantee of the embedder's actors, while hosts crash and links fail. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import protobuf from 'protobufjs';
import { type AgentContext, arbitraries, simulateCluster } from '../../../sim/index.ts';
import { type DwcpError, type DwcpNode, defineActor } from '../../../src/index.ts';
import { fc } from '../../util/fast-check.ts';

const HOSTS = ['host-0', 'host-1', 'host-2'];
const EXPECTED = ['ERR_DWCP_PEER_UNREACHABLE', 'ERR_DWCP_TIMEOUT'];
const PLANS = arbitraries.faultPlan({
  hosts: HOSTS.length,
  clients: 0,
  durationUs: 5_000_000,
  kinds: ['crash', 'pause', 'partition', 'clog', 'reset', 'damage', 'slow'],
});

interface Numbered {
  /** Identifies one start of the sending agent. */
  readonly sender: number;
  readonly serial: number;
  readonly padding?: Uint8Array;
}

const Wire = protobuf
  .parse(
    'syntax = "proto3"; message N { double sender = 1; uint32 serial = 2; bytes padding = 3; }',
  )
  .root.lookupType('N');

test('under faults, actor messages arrive in order and at most once, and each reply matches its request', async () => {
  let replies = 0;
  const property = fc.asyncProperty(fc.nat(), PLANS, async (seed, plan) => {
    // It outlives restarts, so that a message which is delivered again afterwards shows.
    const lastSerials = new Map<string, number>();
    const echo = defineActor<null, Numbered, Numbered>({
      name: 'echo',
      message: Wire,
      reply: Wire,
      initialState: () => null,
      behavior(state, { sender, serial }, { node, reply }) {
        const pair = `${sender} ${node.id}`;
        assert.ok(serial > (lastSerials.get(pair) ?? 0));
        lastSerials.set(pair, serial);
        // Late enough for the asker to have restarted.
        setTimeout(() => reply({ sender, serial }), (serial % 4) * 700);
        return state;
      },
    });
    const agent = async (node: DwcpNode, { sleep, random }: AgentContext): Promise<void> => {
      const sender = random();
      const ask = async (host: string, serial: number): Promise<void> => {
        const padding = new Uint8Array(serial % 5 === 0 ? 20_000 : 0);
        const asked = node.actor(echo, host).ask({ sender, serial, padding });
        const reply = await asked.catch(({ code }: DwcpError) =>
          assert.ok(EXPECTED.includes(code), code),
        );
        if (reply === undefined) return;
        assert.deepEqual([reply.sender, reply.serial], [sender, serial]);
        replies += 1;
      };
      for (let serial = 1; serial <= 50; serial += 1) {
        for (const host of HOSTS) void ask(host, serial);
        await sleep(100);
      }
    };
    const { violation } = await simulateCluster({ hosts: 3, seed, plan, actors: [echo], agent });
    assert.equal(violation, null);
  });
  await fc.assert(property, { seed: 1, numRuns: 12, endOnFailure: true });
  assert.ok(replies > 1000, `only ${replies} asks were answered`);
});
