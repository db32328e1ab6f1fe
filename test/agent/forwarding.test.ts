import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { actorsByNode, type NodeActors } from '../../src/actors/assembly/node-actors.ts';
import { Causes } from '../../src/actors/view/causes.ts';
import { MigrationCalls } from '../../src/actors/vms/migration-calls.ts';
import type { ForwardedRequest } from '../../src/actors/vms/requests.ts';
import { MigrationForwarder } from '../../src/agent/admin/forwarding.ts';
import { adminMethods } from '../../src/agent/admin/methods.ts';
import type { DwcpNode } from '../../src/api/node.ts';
import { NO_RULES } from '../../src/ports/placement.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { PendingCalls } from '../../src/util/pending-calls.ts';
import { toPromise } from '../../src/util/promised.ts';
import { runStepsWithoutClock } from '../../src/util/steps.ts';

const random = { bytes: (count: number) => new Uint8Array(count) };

function refusingActor(error: DwcpError): object {
  const tell = ({ done }: { done: Completion<never> }): string => {
    done(failed(error));
    return 'accepted';
  };
  return { tell };
}

for (const hint of ['Free some memory.', '']) {
  test(`a host of 0.3.0 gets a migration's error ${hint ? 'with' : 'without'} a hint as its call's, and a later one in the report`, async () => {
    const error = new DwcpError('ERR_DWCP_NO_ROOM', '"b" lacks memory', hint ? { hint } : {});
    const view = { causes: new Causes(), migrations: new Map() };
    const links = { protocolVersionOf: (peer: string) => (peer === 'old' ? 1 : 2) };
    const calls = new MigrationCalls(
      { self: 'a', node: refusingActor(error), random, view, links } as never,
      { group: () => ({ consensus: { engine: 'raft' } }) } as never,
    );
    const serve = (method: string, message: Uint8Array, peer = 'old'): Promise<Uint8Array> => {
      const request = { type: 'admin', method, message, operator: 'root' } as const;
      return toPromise((done) => runStepsWithoutClock(calls.answer(request, peer), done));
    };
    const message = adminMethods.migrate.requestSerialize({ guest: 'web', to: 'b' });
    await assert.rejects(serve('stopVm', message), /takes no forwarded request stopVm/);
    const key = await serve('migrate', message);
    assert.deepEqual(view.causes.ofMigration(Buffer.from(key).toString()), {
      via: 'command',
      by: 'root',
    });
    await assert.rejects(serve('follow', key), (thrown) => {
      assert.deepEqual(thrown, error);
      assert.notEqual(thrown, error);
      return true;
    });
    const report = dwcp.MigrationReport.decode(await serve('follow', key, 'new'));
    assert.deepEqual([report.error?.code, report.error?.hint], [error.code, hint]);
  });
}

test('a migration that breaks a rule is not passed on, because its source may run 0.3.0', async () => {
  const node = {
    id: 'a',
    group: () => ({ consensus: { engine: 'raft' } }),
    owners: () => [{ vm: 'web', owner: 'b' }],
    guests: () => [],
    placement: { attribute: () => {} },
  } as unknown as DwcpNode;
  const error = new DwcpError('ERR_DWCP_PLACEMENT', 'the wrong region');
  const rules = new Map([['web', { ...NO_RULES, requires: { region: ['eu'] } }]]);
  actorsByNode.set(node, {
    calls: new PendingCalls(),
    placement: { rules, actor: refusingActor(error) },
    random,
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
    placement: { attribute: () => {} },
  } as unknown as DwcpNode;
  const asked: string[] = [];
  const call = (_: string, { method }: { method: string }, done: Completion<never>) => {
    asked.push(method);
    done(failed(new DwcpError('ERR_DWCP_USAGE', 'a forwarded request: method: Invalid option')));
  };
  actorsByNode.set(node, {
    calls: new PendingCalls(),
    vms: { call },
    random,
    view: { links: new Set(['b']) },
  } as unknown as NodeActors);
  const { requestSerialize, requestDeserialize } = adminMethods.migrate;
  const known = requestDeserialize(requestSerialize({ guest: 'web', to: 'c' }));
  const request = { ...known, ofALaterRelease: true };
  const { done } = new MigrationForwarder(node).migrate(request, 'root');
  await assert.rejects(done, /the agent of "b" lacks the option ofALaterRelease$/);
  assert.deepEqual(asked, ['listMigrateOptions']);
});

test("an operator's check, limit and cancellation reach the source", async () => {
  const migrationId = '0123456789ab';
  const node = {
    id: 'a',
    group: () => ({ consensus: { engine: 'raft' } }),
    owners: () => [{ vm: 'web', owner: 'b' }],
    guests: () => [],
    migrations: () => [],
    placement: { moves: async () => ({ moves: [{ migrationId, from: 'b' }] }) },
  } as unknown as DwcpNode;
  const asked: unknown[] = [];
  const call = (host: string, request: ForwardedRequest, done: Completion<Uint8Array>) => {
    const { requestDeserialize } = adminMethods[request.method as 'cancel'];
    asked.push([
      host,
      request.method,
      request.operator,
      requestDeserialize(Buffer.from(request.message)),
    ]);
    done(succeeded(adminMethods.checkMove.responseSerialize({ totalBytes: 7 })));
  };
  actorsByNode.set(node, {
    calls: new PendingCalls(),
    placement: { rules: new Map() },
    vms: { call },
    random,
    view: { links: new Set(['b']), causes: new Causes() },
  } as unknown as NodeActors);
  const { requestSerialize, requestDeserialize } = adminMethods.checkMove;
  const request = requestDeserialize(
    requestSerialize({ guest: 'web', to: 'c', noSharedRam: true }),
  );
  const forwarder = new MigrationForwarder(node);
  assert.equal((await forwarder.check(request, 'root')).totalBytes, 7);
  await forwarder.limit({ migrationId, bytesPerSec: 5 }, 'root');
  await forwarder.cancel({ migrationId }, 'root');
  assert.deepEqual(asked, [
    ['b', 'checkMove', 'root', request],
    ['b', 'limitMigration', 'root', { migrationId, bytesPerSec: 5 }],
    ['b', 'cancel', 'root', { migrationId }],
  ]);
});
