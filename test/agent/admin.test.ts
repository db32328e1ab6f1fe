import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, beforeEach, test } from 'node:test';
import { connect, type SecureVersion } from 'node:tls';
import { MIGRATE_OPTIONS } from '../../src/actors/options/migrate-options.ts';
import { adminMethods, type UnaryMethodName } from '../../src/agent/admin/methods.ts';
import {
  type AdminService,
  type AdminServiceOptions,
  startAdminService,
} from '../../src/agent/admin/service.ts';
import { AdminClient } from '../../src/agent/admin-client.ts';
import type { MigrateOptions, MigrationProgress } from '../../src/api.ts';
import {
  type Authority,
  createAuthority,
  issueNodeIdentity,
  type NodeIdentity,
} from '../../src/identity/authority.ts';
import { Credentials } from '../../src/identity/credentials.ts';
import { saveAuthority, saveNodeIdentity } from '../../src/identity/files.ts';
import { signNextCrl } from '../../src/identity/revocation-signing.ts';
import { bestTrackingBackend } from '../../src/native.ts';
import { DwcpError, type ErrorCode } from '../../src/util/errors.ts';
import * as schemas from '../../src/util/input/schemas.ts';
import { FakeNode } from './fake-node.ts';
import { RECEIPT, STATUS } from './samples.ts';

const node = new FakeNode();
const options: Omit<AdminServiceOptions, 'credentials'> = {
  node,
  listen: { host: '127.0.0.1', port: 0 },
  operators: ['operator'],
  makeGuest: (_kind, name) => ({
    kind: 'memory',
    name,
    open: () => Promise.reject(new Error('the fake node opens nothing')),
  }),
};
let authority: Authority;
let service: AdminService;
let operator: NodeIdentity;
let other: NodeIdentity;
let stranger: NodeIdentity;

before(async () => {
  authority = await createAuthority();
  operator = await issueNodeIdentity(authority, 'operator');
  other = await issueNodeIdentity(authority, 'b');
  stranger = await issueNodeIdentity(await createAuthority(), 'operator');
  const credentials = Credentials.of(await issueNodeIdentity(authority, 'a'));
  service = await startAdminService({ ...options, credentials });
});
beforeEach(() => {
  node.calls.length = 0;
  node.refusal = null;
});
after(() => service.close());

async function asked<T>(
  identity: NodeIdentity,
  ask: (client: AdminClient) => Promise<T>,
  expectedNode: string | null = 'a',
): Promise<T> {
  const address = { host: '127.0.0.1', port: service.port };
  const client = new AdminClient({ address, identity, expectedNode });
  try {
    return await ask(client);
  } finally {
    client.close();
  }
}

function coded(code: ErrorCode): (error: unknown) => boolean {
  return (error) => error instanceof DwcpError && error.code === code;
}

test('status, VM list and migration list reach the admin client unchanged', async () => {
  const status = await asked(operator, (client) => client.status());
  assert.equal(status.node, 'a');
  assert.equal(status.bulkPort, 7001);
  assert.deepEqual(status.guests, node.guestList);
  assert.deepEqual(status.peers, node.peerList);
  assert.deepEqual(status.contentCache, node.cache);
  assert.equal(status.dirtyTracking, bestTrackingBackend());
  assert.deepEqual(status.warnings, node.warnings());
  assert.deepEqual(await asked(operator, (client) => client.guests()), node.guestList);
  assert.deepEqual(await asked(operator, (client) => client.migrations()), node.migrationList);
});

test('a migration streams its progress and ends with the receipt', async () => {
  const seen: MigrationProgress[] = [];
  const receipt = await asked(operator, (client) =>
    client.migrate('vm1', { to: 'b', maxDowntimeMs: 50 }, (progress) => seen.push(progress)),
  );
  assert.deepEqual(receipt, RECEIPT);
  assert.equal(seen.length, 1);
  assert.deepEqual(seen[0]?.etaMs, STATUS.etaMs);
  assert.deepEqual(node.calls, [['migrate', 'vm1', { to: 'b', maxDowntimeMs: 50 }]]);
});

test('every migration option reaches the node unchanged, also a 0 or false that overrides a default', async () => {
  // The large number comes first, so that a field that is too narrow for its option fails.
  const samples = [true, 2 ** 41, 900, 60, 'strict', 'v1', 'auto', { vda: '/images/vda' }];
  const all = Object.fromEntries(
    Object.entries(MIGRATE_OPTIONS).map(([name, { schema }]) => [
      name,
      samples.find((sample) => schema(schemas).safeParse(sample).success) ?? assert.fail(name),
    ]),
  ) as unknown as MigrateOptions;
  const zeros = {
    to: 'b',
    maxDowntimeMs: 0,
    maxBandwidth: 0,
    throttlePercentMax: 0,
    allowPostcopy: false,
  };
  const empty = { to: 'b', hold: false, diskChoices: {} };
  await asked(operator, async (client) => {
    for (const options of [all, zeros, empty]) await client.migrate('vm1', options, () => {});
  });
  const arrived = node.calls.map((call) => call[2]);
  assert.deepEqual(arrived, [all, zeros, { to: 'b' }]);
});

test('a failed migration reaches the admin client with its error code, message and hint', async () => {
  node.refusal = new DwcpError('ERR_DWCP_NO_ROOM', 'b lacks 3 GiB', { hint: 'Free memory on b.' });
  await assert.rejects(
    asked(operator, (client) => client.migrate('vm1', { to: 'b' }, () => {})),
    (error) =>
      error instanceof DwcpError &&
      error.code === 'ERR_DWCP_NO_ROOM' &&
      error.message === 'b lacks 3 GiB' &&
      error.hint === 'Free memory on b.',
  );
});

test("admin commands reach the node, and a claim carries the operator's name from the client certificate", async () => {
  await asked(operator, async (client) => {
    assert.deepEqual(await client.claim('vm1'), { guest: 'vm1', epoch: 2, resumed: true });
    const members = await client.changeGroup({ type: 'replace', host: 'c', by: 'd' });
    assert.deepEqual(members, await client.groupMembers());
    assert.deepEqual(members, node.groupMembers());
    await client.cancel('m1');
    await client.setMaxBandwidth('b', 1e6);
    await client.limitMigration('m1', 2e6);
    assert.equal((await client.startGuest('memory', 'vm1', {})).pid, 42);
  });
  assert.deepEqual(node.calls, [
    ['claim', 'vm1', 'operator'],
    ['changeGroup', { type: 'replace', host: 'c', by: 'd', hostIsFenced: false }],
    ['cancel', 'm1'],
    ['setMaxBandwidth', 'b', 1e6],
    ['setMigrationBandwidth', 'm1', 2e6],
    ['adopt', 'vm1'],
  ]);
  await assert.rejects(
    asked(operator, (client) => client.cancel('nope')),
    coded('ERR_DWCP_MIGRATION_UNKNOWN'),
  );
  await assert.rejects(
    asked(operator, (client) => client.setMaxBandwidth('nope', 1)),
    coded('ERR_DWCP_PEER_UNKNOWN'),
  );
});

test('a client that is not an operator is refused for status, migration, backup and restore', async () => {
  await assert.rejects(
    asked(other, (client) => client.status()),
    coded('ERR_DWCP_IDENTITY'),
  );
  await assert.rejects(
    asked(other, (client) => client.migrate('vm1', { to: 'b' }, () => {})),
    coded('ERR_DWCP_IDENTITY'),
  );
  for (const order of [
    { type: 'backup' },
    { type: 'restore', text: 'x'.repeat(2 ** 20) },
  ] as const) {
    await assert.rejects(
      asked(other, (client) => client.recovery(order)),
      coded('ERR_DWCP_IDENTITY'),
    );
  }
  assert.deepEqual(node.calls, []);
});

test('every unary RPC of the proto refuses a certificate that is not an operator', async () => {
  await asked(other, async (client) => {
    for (const [name, { requestStream, responseStream }] of Object.entries(adminMethods)) {
      if (requestStream || responseStream) continue;
      await assert.rejects(
        client.call(name as UnaryMethodName, {}),
        coded('ERR_DWCP_IDENTITY'),
        name,
      );
    }
  });
  assert.deepEqual(node.calls, []);
});

test('TLS fails for a client certificate from another CA, and for an agent with an unexpected name', async () => {
  await assert.rejects(
    asked(stranger, (client) => client.status()),
    coded('ERR_DWCP_PEER_UNREACHABLE'),
  );
  await assert.rejects(
    asked(operator, (client) => client.status(), 'c'),
    { code: 'ERR_DWCP_PEER_UNREACHABLE', message: /^no agent answers at .*[^: ]$/s },
  );
});

test('a command whose connection breaks says that it may still take effect', async (context) => {
  const sockets: Socket[] = [];
  const proxy = createServer((near) => {
    const far = createConnection(service.port, '127.0.0.1');
    sockets.push(near, far);
    near.pipe(far).pipe(near);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  context.after(() => proxy.close());
  context.mock.method(node, 'guests', () => {
    for (const socket of sockets) socket.destroy();
    return [];
  });
  const address = { host: '127.0.0.1', port: (proxy.address() as AddressInfo).port };
  const client = new AdminClient({ address, identity: operator, expectedNode: 'a' });
  context.after(() => client.close());
  await assert.rejects(client.guests(), {
    code: 'ERR_DWCP_PEER_UNREACHABLE',
    hint: /may still take effect/,
  });
});

test('a reloaded certificate is presented to new clients, and existing clients keep working', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-admin-'));
  const files = saveNodeIdentity(directory, await issueNodeIdentity(authority, 'a'));
  const credentials = Credentials.load(files);
  const own = await startAdminService({ ...options, credentials });
  const address = { host: '127.0.0.1', port: own.port };
  const client = new AdminClient({ address, identity: operator, expectedNode: 'a' });
  try {
    await client.status();
    const before = await serialAt(own.port);
    saveNodeIdentity(directory, await issueNodeIdentity(authority, 'a'));
    credentials.reload();
    assert.notEqual(await serialAt(own.port), before);
    const { certificatePem } = credentials.identity;
    assert.equal(await serialAt(own.port), new X509Certificate(certificatePem).serialNumber);
    assert.equal((await client.status()).node, 'a');
  } finally {
    client.close();
    own.close();
    rmSync(directory, { recursive: true });
  }
});

test('calls with a revoked operator certificate are refused on both existing and new connections', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-admin-'));
  saveAuthority(directory, authority);
  const { crlFile } = await signNextCrl(directory, []);
  const saved = saveNodeIdentity(join(directory, 'a'), await issueNodeIdentity(authority, 'a'));
  const credentials = Credentials.load({ ...saved, crlFile });
  const own = await startAdminService({ ...options, credentials });
  const address = { host: '127.0.0.1', port: own.port };
  const calls = (identity: NodeIdentity) =>
    new AdminClient({ address, identity, expectedNode: 'a' });
  const [connected, late, renewed] = [
    calls(operator),
    calls(operator),
    calls(await issueNodeIdentity(authority, 'operator')),
  ];
  try {
    await connected.status();
    const { serialNumber } = new X509Certificate(operator.certificatePem);
    await signNextCrl(directory, [serialNumber]);
    credentials.reloadRevoked();
    const told = { code: 'ERR_DWCP_IDENTITY', message: /"operator" was revoked/ };
    await assert.rejects(connected.status(), told);
    await assert.rejects(
      connected.migrate('vm1', { to: 'b' }, () => {}),
      told,
    );
    await assert.rejects(late.status(), told);
    assert.equal((await renewed.status()).node, 'a');
  } finally {
    for (const each of [connected, late, renewed]) each.close();
    own.close();
    rmSync(directory, { recursive: true });
  }
});

test('the admin service refuses TLS versions older than 1.3', async () => {
  await assert.rejects(serialAt(service.port, 'TLSv1.2'), /alert protocol version/);
});

/** Returns the serial number of the certificate that the server presents in a new handshake. */
function serialAt(port: number, maxVersion: SecureVersion = 'TLSv1.3'): Promise<string> {
  const { certificatePem: cert, privateKeyPem: key, authorityPem: ca } = operator;
  return new Promise((resolve, reject) => {
    const socket = connect({
      host: '127.0.0.1',
      port,
      cert,
      key,
      ca,
      maxVersion,
      ALPNProtocols: ['h2'],
      checkServerIdentity: () => undefined,
    });
    socket.on('error', reject);
    socket.on('secureConnect', () => {
      resolve(socket.getPeerX509Certificate()?.serialNumber ?? '');
      socket.destroy();
    });
  });
}

test("responses and requests larger than gRPC's default limits arrive intact", async (t) => {
  const args = ['-name', 'é'.repeat(15_000)];
  const spec = { kind: 'qemu', args, sharedDisks: [], localDisks: [] } as const;
  const defined = Array.from({ length: 550 }, (_, index) => ({ vm: `vm${index}`, spec }));
  t.mock.method(node.vms, 'list', async () => defined);
  assert.deepEqual(await asked(operator, (client) => client.definedVms()), defined);

  const cancel = t.mock.method(node, 'cancel', async (_id: string) => {});
  await asked(operator, (client) => client.cancel('x'.repeat(2 ** 21)));
  assert.equal(cancel.mock.calls[0]?.arguments[0].length, 2 ** 21);
  await assert.rejects(
    asked(operator, (client) => client.cancel('x'.repeat(2 ** 27))),
    /is too large/,
  );
});

test('a very long error is shortened in the middle and keeps its code', async (t) => {
  for (const filler of ['x', '😀', '\u0001']) {
    const text = `begin${filler.repeat(100_000)}end`;
    const error = new DwcpError('ERR_DWCP_GUEST_FAILED', text, { hint: text });
    t.mock.method(node, 'claim', () => Promise.reject(error));
    await assert.rejects(
      asked(operator, (client) => client.claim('vm1')),
      {
        code: 'ERR_DWCP_GUEST_FAILED',
        message: /^begin.* \[\.\.\.\] .*end$/,
        hint: /^begin.*end$/,
      },
    );
  }
});

test('a migration with an option that the agent lacks does not begin', async () => {
  const options = { to: 'b', ofALaterRelease: true };
  const migration = asked(operator, (client) => client.migrate('vm1', options, () => {}));
  await assert.rejects(migration, /lacks the option ofALaterRelease$/);
  assert.deepEqual(node.calls, []);
});
