/** A restarted node finds the guests and VM names that its previous process left. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { upgradeDataDirectory } from '../../../src/actors/compat/data-directory.ts';
import type { Storage } from '../../../src/ports/storage.ts';
import { toPromise } from '../../../src/util/promised.ts';
import { until } from '../../util/until.ts';
import type { InstantOwnership } from './instant-ownership.ts';
import { launch, newLog, newStorage, startTestNode, states, stop } from './node-world.ts';
import { SimulatedHypervisor } from './simulated-hypervisor.ts';

it("at startup, a node unregisters those of its own VMs that have an invalid name in the cluster's log", async () => {
  const log = newLog();
  for (const vm of ['', 'a/b', 'Web Server 01']) log.apply({ type: 'register', vm, host: 'a' });
  log.apply({ type: 'register', vm: '..', host: 'b' });
  const a = await startTestNode('a', log);
  await until(() => log.get('') === null && log.get('a/b') === null, 'its names are free');
  assert.deepEqual(log.get('Web Server 01')?.owner, 'a');
  assert.deepEqual(log.get('..')?.owner, 'b', 'a host speaks for its own');
  await stop(a);
});

describe('a restarted node', () => {
  async function leftBy(
    log: InstantOwnership,
    storage: Storage,
    state: 'running' | 'paused' | 'killed',
  ): Promise<SimulatedHypervisor> {
    const a = await startTestNode('a', log, storage);
    await launch(a, log);
    await stop(a);
    for (const copy of a.hypervisor.copies.values()) copy.state = state;
    return new SimulatedHypervisor({ defer: setImmediate }, a.hypervisor.copies);
  }

  it('leaves a running VM running, and resumes a paused VM only after the log confirms ownership', async () => {
    for (const state of ['running', 'paused'] as const) {
      const [log, storage] = [newLog(), newStorage()];
      const copies = await leftBy(log, storage, state);
      log.hasQuorum = false;
      const a = await startTestNode('a', log, storage, copies);
      await new Promise((resolve) => setTimeout(resolve, 50));
      assert.deepEqual(states(a), [state]);
      log.hasQuorum = true;
      await until(() => states(a)[0] === 'running', 'it runs');
      await stop(a);
    }
  });

  it('kills its copy of a VM that another host now owns, and reports a fault', async () => {
    const [log, storage] = [newLog(), newStorage()];
    const copies = await leftBy(log, storage, 'running');
    log.apply({ type: 'claim', vm: 'vm', epoch: 1, host: 'c', operator: 'ada' });
    log.hasQuorum = false;
    const a = await startTestNode('a', log, storage, copies);
    const faults: string[] = [];
    a.view.events$.subscribe((event) => {
      if (event.type === 'fault') faults.push(event.error.code);
    });
    log.hasQuorum = true;
    await until(() => states(a)[0] === 'killed', 'its copy is killed');
    assert.deepEqual(faults, ['ERR_DWCP_NOT_OWNER']);
    assert.equal(a.view.guests.size, 0);
    await stop(a);
  });

  it("does not kill a VM that predates the cluster's log when another host has registered the same name", async () => {
    const [log, storage] = [newLog(), newStorage()];
    const copies = await leftBy(newLog(), storage, 'running');
    await toPromise<void>((done) => upgradeDataDirectory(storage, '/data/a', done));
    log.apply({ type: 'register', vm: 'vm', host: 'c' });
    for (let start = 0; start < 2; start += 1) {
      log.hasQuorum = false;
      const a = await startTestNode('a', log, storage, copies);
      const faults: string[] = [];
      a.view.events$.subscribe((event) => {
        if (event.type === 'fault') faults.push(event.error.message);
      });
      log.hasQuorum = true;
      await until(() => faults.length > 0, 'it is told');
      assert.match(faults[0] ?? '', /"c" has registered another VM with the same name/);
      assert.deepEqual(states(a), ['running']);
      await stop(a);
    }
  });

  it('unregisters a VM that died while the agent was down, even with an unfinished migration in the log', async () => {
    const [log, storage] = [newLog(), newStorage()];
    const copies = await leftBy(log, storage, 'killed');
    log.apply({ type: 'prepare', vm: 'vm', epoch: 1, migrationId: 'm1', from: 'a', to: 'b' });
    const a = await startTestNode('a', log, storage, copies);
    await until(() => log.get('vm') === null, 'the guest is nobody');
    await stop(a);
  });
});
