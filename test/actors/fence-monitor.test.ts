import assert from 'node:assert/strict';
import { test } from 'node:test';
import { calmPlan, World } from '../../sim/index.ts';
import {
  type FenceMonitorDependencies,
  fenceMonitorActor,
} from '../../src/actors/vms/fence-monitor.ts';
import { DwcpError, failed, succeeded } from '../../src/util/errors.ts';

test('a fence agent that hangs is killed and logged once, and the warning clears when it works again', () => {
  const world = new World({ seed: 1, plan: calmPlan, hosts: ['a'], clients: [] });
  const [tested, logged]: [string[], unknown[]] = [[], []];
  const fenceWarningByHost = new Map<string, string>();
  let hanging = 'b';
  const monitor: FenceMonitorDependencies['monitor'] = (host, done) => {
    tested.push(host);
    if (host !== hanging) done(succeeded(undefined));
    return () => done(failed(new DwcpError('ERR_DWCP_TIMEOUT', 'killed')));
  };
  const dependencies = {
    knowledge: { self: 'a' },
    settings: { hosts: { a: {}, b: {}, c: {} }, monitorMs: 10_000, timeoutMs: 1_000 },
    view: { fenceWarningByHost },
    warn: (fields: unknown) => logged.push(fields),
    monitor,
  };
  world
    .hostAt(0)
    .actorHost()
    .spawn(fenceMonitorActor(dependencies as unknown as FenceMonitorDependencies));
  world.run(15_000_000);
  assert.deepEqual([tested, logged], [['b', 'c', 'b', 'c'], [{ host: 'b' }]]);
  assert.match(fenceWarningByHost.get('b') ?? '', /fencing\.hosts\.b: killed/);
  hanging = '';
  world.run(25_000_000);
  assert.deepEqual([fenceWarningByHost.size, world.violation], [0, null]);
});
