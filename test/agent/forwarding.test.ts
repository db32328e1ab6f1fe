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
  test(`another host gets a migration's error ${hint ? 'with' : 'without'} a hint in the report`, async () => {
    const error = new DwcpError('ERR_DWCP_NO_ROOM', '"b" lacks memory', hint ? { hint } : {});
    const view = { causes: new Causes(), migrations: new Map() };
    const calls = new MigrationCalls(
      { self: 'a', node: refusingActor(error), random, view } as never,
      { group: () => ({ consensus: { engine: 'raft' } }) } as never,
    );
    const serve = (method: string, message: Uint8Array): Promise<Uint8Array> => {
      const request = { type: 'admin', method, message, operator: 'root' } as const;
      return toPromise((done) => runStepsWithoutClock(calls.answer(request), done));
    };
    const message = adminMethods.migrate.requestSerialize({ guest: 'web', to: 'b' });
    await assert.rejects(serve('stopVm', message), /takes no forwarded request stopVm/);
    const key = await serve('migrate', message);
    assert.deepEqual(view.causes.ofMigration(Buffer.from(key).toString()), {
      via: 'command',
      by: 'root',
    });
    const report = dwcp.MigrationReport.decode(await serve('follow', key));
    assert.deepEqual([report.error?.code, report.error?.hint], [error.code, hint]);
  });
}

test('a migration is not passed on to a source that would ignore one of its options', async () => {
  const node = {
    id: 'a',
    group: () => ({ consensus: { engine: 'raft' } }),
    owners: () => [{ vm: 'web', owner: 'b' }],
    guests: () => [],
    placement: { attribute: () => {} },
  } as unknown as DwcpNode;
  const asked: string[] = [];
  const call = (_: string, { method }: { method: string }, done: Completion<Uint8Array>) => {
    asked.push(method);
    done(succeeded(adminMethods.listMigrateOptions.responseSerialize({ names: ['to'] })));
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
