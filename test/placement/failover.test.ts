/** The failover target under Raft, on simulated hosts. The fencing command is real, and a file stands in for the power switch. */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { VmHost } from '../../src/actors/placement/vms/vm-host.ts';
import type { GuestHandle, StartNodeOptions } from '../../src/api.ts';
import { promised } from '../../src/util/promised.ts';
import { Group } from '../sim/agent-group.ts';

const SCRIPT = 'echo ran >> "$0.log"; test -e "$0.off"';

/** Keeps the simulated hosts running while `work` waits for them. */
async function during<T>({ world }: Group, work: Promise<T>): Promise<T> {
  let isOver = false;
  const end = (): void => {
    isOver = true;
  };
  work.then(end, end);
  while (!isOver) {
    world.run(world.nowUs + 1_000);
    await turn();
  }
  return work;
}

test('the failover target claims and starts a VM only after its own fencing command succeeded', async (t) => {
  const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-failover-'));
  t.after(() => rmSync(dataDir, { recursive: true }));
  const group = new Group(['a', 'b', 'c'], []);
  group.until(() => ['a', 'b', 'c'].every((name) => group.runs(name)), 'all run');
  group.adopts('a', 'db');
  const node = group.node('b');
  const fencing = { command: ['sh', '-c', SCRIPT, join(dataDir, '@HOST@')], afterMs: 0 };
  const started: string[] = [];
  const adopt = async ({ name }: GuestHandle): Promise<string> => {
    started.push(name);
    return name;
  };
  const options = { id: 'b', dataDir, fencing } as unknown as StartNodeOptions;
  const host = new VmHost({ options, node, adopt });
  const spec = { kind: 'memory', memoryBytes: 2 ** 20, dirtyBytesPerSec: 0 } as const;
  await during(
    group,
    promised<void>((done) => host.definitions.catchUp(done)),
  );
  await during(
    group,
    promised<void>((done) => host.definitions.put('db', { spec, images: null }, done)),
  );
  const failOver = (): Promise<unknown> => during(group, host.serve({ type: 'inherit', vm: 'db' }));
  const outcome = (): unknown => [node.ownership.get('db')?.owner, started];

  await assert.rejects(failOver(), /has not fenced "a"/, 'the owner lives');
  group.host('a').crash();
  group.until(
    () => node.view.unwell.get('a') === 'dead' && !node.view.links.has('a'),
    'a is dead',
    90,
  );
  await assert.rejects(failOver(), /has not fenced "a"/, 'the command fails');
  assert.deepEqual(outcome(), ['a', []]);

  writeFileSync(join(dataDir, 'a.off'), '');
  await failOver();
  assert.deepEqual(outcome(), ['b', ['db']]);
  assert.equal(readFileSync(join(dataDir, 'a.log'), 'utf8'), 'ran\nran\n');
});
