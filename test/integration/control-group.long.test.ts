/**
 * When a service manager kills an agent's whole cgroup, the guests that the agent started must
 * survive.
 */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { cgroupMountPoint, cgroupPathOf } from '../../src/hypervisors/process/control-group.ts';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

const INJECT = 'native/build/Release/dwcp-inject';
const MEMORY = { memoryBytes: 16 * 2 ** 20, dirtyBytesPerSec: 2 ** 20 };

/** Creates a cgroup. Returns null if this user lacks permission, as in most containers. */
function makeGroup(): string | null {
  try {
    const group = mkdtempSync(join(cgroupMountPoint() ?? '/nowhere', 'dwcp-test-'));
    readFileSync(join(group, 'cgroup.events'));
    return group;
  } catch {
    return null;
  }
}

const group = makeGroup();
const skip = group === null && 'no writable cgroup v2';

test("VMs survive the kill of their agent's whole cgroup, and the restarted agent finds them", {
  skip,
}, async () => {
  assert.ok(group !== null);
  // Agent a starts inside the cgroup, as a service does.
  const enter = ['sh', '-c', `echo $$ > ${group}/cgroup.procs && exec "$@"`, 'sh'];
  let cluster: DemoCluster | null = null;
  try {
    cluster = await startCluster({ prefix: (node) => (node === 'a' ? enter : []) });
    const a = cluster.clients.get('a') ?? assert.fail();
    const b = cluster.clients.get('b') ?? assert.fail();
    await b.startGuest('memory', 'moved', MEMORY);
    await a.startGuest('memory', 'started', MEMORY);
    await b.migrate('moved', { to: 'a', maxDowntimeMs: 5000 }, () => {});
    await until(async () => (await a.guests()).length === 2, 'a has both');
    const before = (await a.guests()).map(({ name, pid }) => ({ name, pid }));
    const path = cgroupPathOf(cluster.pid('a'));
    assert.match(path ?? '', /\/dwcp-test-/);
    for (const { pid } of before) assert.notEqual(cgroupPathOf(pid), path);

    writeFileSync(join(group, 'cgroup.kill'), '1');
    await cluster.waitForExit('a');
    for (const { name, pid } of before) assert.ok(cgroupPathOf(pid) !== null, `"${name}" lives on`);
    await cluster.restart('a');
    // An agent lists a guest before the guest's first report.
    await until(
      async () => (await a.guests()).filter(({ workload }) => workload !== null).length === 2,
      'the next agent finds them',
    );
    const after = await a.guests();
    assert.deepEqual(
      after.map(({ name, pid }) => ({ name, pid })).sort((x, y) => x.name.localeCompare(y.name)),
      before.sort((x, y) => x.name.localeCompare(y.name)),
    );
    for (const { workload } of after) assert.equal(workload?.invariantHeld, true);
  } finally {
    await cluster?.stop();
    await until(async () => removed(group), 'the group is empty');
  }
});

test("the tracer of a VM moves to the VM's cgroup, and survives the kill of the agent's cgroup", {
  skip,
}, async (t) => {
  const [ofAgent, ofVm] = [makeGroup() ?? assert.fail(), makeGroup() ?? assert.fail()];
  t.after(async () => {
    for (const each of [ofAgent, ofVm]) {
      writeFileSync(join(each, 'cgroup.kill'), '1');
      await until(() => removed(each), 'the group is empty');
    }
  });
  const vm = spawn('sleep', ['600']);
  writeFileSync(join(ofVm, 'cgroup.procs'), `${vm.pid}`);
  // The frozen group holds the tracer until the agent's group has been killed.
  writeFileSync(join(ofVm, 'cgroup.freeze'), '1');
  const command = `echo $$ > ${ofAgent}/cgroup.procs && exec "$0" ${vm.pid} 0>&1`;
  const reply = buffer(spawn('sh', ['-c', command, INJECT]).stdout);
  const members = () => readFileSync(join(ofVm, 'cgroup.procs'), 'utf8').trim().split('\n');
  await until(() => members().length === 2, "the tracer is in the VM's group");
  writeFileSync(join(ofAgent, 'cgroup.kill'), '1');
  writeFileSync(join(ofVm, 'cgroup.freeze'), '0');
  assert.equal((await reply).readInt32LE(0), 0, 'the reply has no errno');
  assert.ok(members().includes(`${vm.pid}`));
});

function removed(path: string): boolean {
  try {
    rmdirSync(path);
    return true;
  } catch {
    return false;
  }
}
