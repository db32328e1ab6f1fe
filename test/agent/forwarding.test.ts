import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { NEVER } from 'rxjs';
import { actorsByNode, type NodeActors } from '../../src/actors/assembly/node-actors.ts';
import { MigrationForwarder } from '../../src/agent/admin/forwarding.ts';
import { adminMethods } from '../../src/agent/admin/methods.ts';
import type { DwcpNode } from '../../src/api/node.ts';
import { NO_RULES } from '../../src/ports/placement.ts';
import { type Completion, DwcpError, failed } from '../../src/util/errors.ts';
import { PendingCalls } from '../../src/util/pending-calls.ts';
import { toPromise } from '../../src/util/promised.ts';

for (const options of [{ hint: 'Free some memory.' }, {}]) {
  test(`a peer gets a copy of a migration's error ${options.hint ? 'with' : 'without'} a hint`, async () => {
    const error = new DwcpError('ERR_DWCP_NO_ROOM', '"b" lacks memory', options);
    const node = {
      id: 'a',
      group: () => ({ consensus: { engine: 'raft' }, cluster: { identity: 'cluster' } }),
      placement: { attribute: () => {} },
      migrate: () => ({ id: 'm1', progress$: NEVER, done: Promise.reject(error) }),
    } as unknown as DwcpNode;
    const actors = { vms: {} } as NodeActors;
    actorsByNode.set(node, actors);
    new MigrationForwarder(node);
    const serve = (method: string, message: Uint8Array): Promise<Uint8Array> => {
      const request = { type: 'admin', method, message, operator: 'root' } as const;
      return toPromise((done) => actors.vms.serveForwardedAdminRequest(request, done));
    };
    const message = adminMethods.migrate.requestSerialize({ guest: 'web', to: 'b' });
    await assert.rejects(serve('stopVm', message), /a forwarded request: Invalid option/);
    const key = await serve('migrate', message);
    await nextTurn();
    await assert.rejects(serve('follow', key), (thrown) => {
      assert.deepEqual(thrown, error);
      assert.notEqual(thrown, error);
      return true;
    });
  });
}

test('a migration that breaks a rule is not passed on, because its source may run 0.3.0', async () => {
  const node = {
    id: 'a',
    group: () => ({ consensus: { engine: 'raft' } }),
    owners: () => [{ vm: 'web', owner: 'b' }],
    guests: () => [],
  } as unknown as DwcpNode;
  const error = new DwcpError('ERR_DWCP_PLACEMENT', 'the wrong region');
  const tell = ({ done }: { done: Completion<never> }): string => {
    done(failed(error));
    return 'accepted';
  };
  const rules = new Map([['web', { ...NO_RULES, requires: { region: ['eu'] } }]]);
  actorsByNode.set(node, {
    calls: new PendingCalls(),
    placement: { rules, actor: { tell } },
    vms: { call: () => assert.fail('nothing is passed on') },
  } as unknown as NodeActors);
  const { requestSerialize, requestDeserialize } = adminMethods.migrate;
  const request = requestDeserialize(requestSerialize({ guest: 'web', to: 'c' }));
  const forwarder = new MigrationForwarder(node);
  await assert.rejects(forwarder.migrate(request, 'root').done, error);
  await assert.rejects(forwarder.check(request, 'root'), error);
});

test('a migration is not passed on to a source of 0.3.0 that would ignore one of its options', async () => {
  const node = {
    id: 'a',
    group: () => ({ consensus: { engine: 'raft' } }),
    owners: () => [{ vm: 'web', owner: 'b' }],
    guests: () => [],
    peers: () => [{ id: 'b', connected: true }],
  } as unknown as DwcpNode;
  const asked: string[] = [];
  const call = (_: string, { method }: { method: string }, done: Completion<never>) => {
    asked.push(method);
    done(failed(new DwcpError('ERR_DWCP_USAGE', 'a forwarded request: method: Invalid option')));
  };
  actorsByNode.set(node, { calls: new PendingCalls(), vms: { call } } as unknown as NodeActors);
  const { requestSerialize, requestDeserialize } = adminMethods.migrate;
  const known = requestDeserialize(requestSerialize({ guest: 'web', to: 'c' }));
  const request = { ...known, ofALaterRelease: true };
  const { done } = new MigrationForwarder(node).migrate(request, 'root');
  await assert.rejects(done, /the agent of "b" lacks the option ofALaterRelease$/);
  assert.deepEqual(asked, ['listMigrateOptions']);
});
