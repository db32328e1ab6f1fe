import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { NEVER } from 'rxjs';
import { peerAdminChannels } from '../../src/actors/assembly/admin-channel.ts';
import { MigrationForwarder } from '../../src/agent/admin/forwarding.ts';
import { adminMethods } from '../../src/agent/admin/methods.ts';
import type { DwcpNode } from '../../src/api/node.ts';
import { DwcpError } from '../../src/util/errors.ts';

for (const options of [{ hint: 'Free some memory.' }, {}]) {
  test(`a peer gets a copy of a migration's error ${options.hint ? 'with' : 'without'} a hint`, async () => {
    const error = new DwcpError('ERR_DWCP_NO_ROOM', '"b" lacks memory', options);
    const node = {
      id: 'a',
      group: () => ({ consensus: { engine: 'raft' }, cluster: { identity: 'cluster' } }),
      placement: { attribute: () => {} },
      migrate: () => ({ id: 'm1', progress$: NEVER, done: Promise.reject(error) }),
    } as unknown as DwcpNode;
    let serve = async (_request: unknown): Promise<unknown> => null;
    peerAdminChannels.set(node, {
      call: async () => null,
      checkRules: async () => {},
      serve: (handler) => {
        serve = handler;
      },
    });
    new MigrationForwarder(node);
    const message = adminMethods.migrate
      .requestSerialize({ guest: 'web', to: 'b' })
      .toString('base64');
    const key = await serve({ method: 'migrate', message, operator: 'root' });
    await nextTurn();
    await assert.rejects(serve({ method: 'follow', message: key, operator: 'root' }), (thrown) => {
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
  peerAdminChannels.set(node, {
    call: () => assert.fail('nothing is passed on'),
    checkRules: () => Promise.reject(error),
    serve: () => {},
  });
  const { requestSerialize, requestDeserialize } = adminMethods.migrate;
  const request = requestDeserialize(requestSerialize({ guest: 'web', to: 'c' }));
  const forwarder = new MigrationForwarder(node);
  await assert.rejects(forwarder.migrate(request, 'root').done, error);
  await assert.rejects(forwarder.check(request, 'root'), error);
});
