/**
 * Shows that a new protocol needs only a core, an actor, a `.proto` file and one line to register
 * it.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimAgents } from '../../../sim/agents/agents.ts';
import { calmPlan, World } from '../../../sim/index.ts';
import { echoProtocol } from './actor.ts';
import { EchoCore } from './core.ts';

test('a minimal echo protocol registered with three simulated agents gets a reply from every peer', () => {
  const hosts = ['a', 'b', 'c'];
  const world = new World({ seed: 1, plan: calmPlan, hosts, clients: [] });
  const cores = new Map(hosts.map((name) => [name, new EchoCore()]));
  const agents = new SimAgents(world, {
    protocols: ({ name }) => [echoProtocol(cores.get(name) ?? new EchoCore())],
  });
  for (const host of world.hosts) agents.boot(host);
  world.run(10_000_000);
  for (const [name, core] of cores) {
    const others = hosts.filter((other) => other !== name);
    assert.deepEqual([...core.answered.keys()].sort(), others, `${name} was answered`);
  }
});
