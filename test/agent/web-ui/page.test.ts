/** Tests the web UI over HTTP, against a server that the test starts. */
import assert from 'node:assert/strict';
import { get, type IncomingMessage, request } from 'node:http';
import { after, before, test } from 'node:test';
import { type MetricsServer, startMetricsServer } from '../../../src/agent/metrics-server.ts';
import { WebUiAccess } from '../../../src/agent/web-ui/access.ts';
import { readStaticFiles } from '../../../src/agent/web-ui/files.ts';
import { until } from '../../util/until.ts';
import { FakeNode } from '../fake-node.ts';
import { STATUS } from '../samples.ts';
import { EventReader } from './event-reader.ts';

const LISTEN = { host: '127.0.0.1', port: 0 };
const ROUTES = [
  ...['/', '/moves', '/vms', '/hosts', '/group', '/history', '/why', '/moves.json', '/feed'],
  ...['/login', '/actions', '/plans', '/flags'],
  ...readStaticFiles().keys(),
];
const node = new FakeNode();
let nowMs = 0;
const access = new WebUiAccess(() => nowMs);
let server: MetricsServer;
/** The session cookie of a user who opened a login link. */
let cookie = '';
before(async () => {
  server = await startMetricsServer(node, LISTEN, {
    hosts: ['host-a.example'],
    access,
    actions: ['move', 'cancel'],
  });
  const { headers } = await post(access.createLoginSecret('ann'));
  [cookie = ''] = headers['set-cookie']?.[0]?.split(';') ?? [];
});
after(() => server.close());

interface Answer {
  readonly status: number;
  readonly headers: IncomingMessage['headers'];
  readonly body: string;
}

function ask(
  path: string,
  ownHeaders: Record<string, string> = {},
  method = 'GET',
  sent = '',
): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const headers = { cookie, ...ownHeaders };
    const asked = request({ ...LISTEN, port: server.port, path, headers, method }, (response) => {
      const { statusCode: status = 0, headers } = response;
      let body = '';
      response.on('data', (text) => {
        body += text;
      });
      response.on('end', () => resolve({ status, headers, body }));
    });
    asked.on('error', reject).end(sent);
  });
}

function post(secret: string, headers: Record<string, string> = {}): Promise<Answer> {
  return ask('/login', headers, 'POST', secret);
}

/** Subscribes to the event stream and collects events until it is closed. */
function listen(lastId?: string) {
  const reader = new EventReader();
  let status = 0;
  const headers = { cookie, ...(lastId === undefined ? {} : { 'last-event-id': lastId }) };
  const asked = get({ ...LISTEN, port: server.port, path: '/feed', headers }, (response) => {
    status = response.statusCode ?? 0;
    response.on('error', () => {});
    response.on('data', (text) => reader.receive(`${text}`));
  });
  asked.on('error', () => {});
  const isRefused = () => status === 503;
  const { documents, types } = reader;
  return { documents, types, isRefused, lastId: () => reader.lastId, close: () => asked.destroy() };
}

function reportMigration(remainingBytes: number): void {
  node.migrationList = [{ ...STATUS, remainingBytes }];
}

test('a request with a foreign Host header gets 400 and no data, on every route', async () => {
  for (const path of [...ROUTES, '/metrics', '/health']) {
    const { status, body } = await ask(path, { host: 'evil.example' });
    assert.deepEqual([path, status], [path, 400]);
    assert.doesNotMatch(body, /vm1|dwcp_/);
  }
  assert.equal((await ask('/moves.json', { host: 'host-a.example:7003' })).status, 200);
});

test('a view is served as JSON for a .json path or a JSON Accept header, and otherwise as HTML', async () => {
  const [migration] = JSON.parse((await ask('/moves.json')).body) as Record<string, unknown>[];
  assert.deepEqual(
    ['vm', 'phase', 'step', 'isFinished'].map((field) => migration?.[field]),
    ['vm1', 'precopy', 'precopy', false],
  );
  const byHeader = await ask('/vms', { accept: 'application/json' });
  assert.equal((JSON.parse(byHeader.body) as { owner: string }[])[0]?.owner, 'a');
  const html = await ask('/vms', { accept: 'text/html' });
  assert.match(html.body, /^<!doctype html>/);
  assert.match(`${html.headers['content-security-policy']}`, /^default-src 'self'/);
});

test('without a valid session, the HTML is served but data routes return 401', async () => {
  for (const path of ['/feed', '/moves.json', '/history.json', '/why.json?vm=vm1']) {
    const { status, body } = await ask(path, { cookie: 'dwcp-a=guessed' });
    assert.deepEqual([path, status], [path, 401]);
    assert.match(body, /dwcp ui/);
  }
  assert.equal((await ask('/moves', { cookie: '' })).status, 200);
});

test('a login link works once, expires after a minute, and is not used up by a GET request', async () => {
  const secret = access.createLoginSecret('ann');
  assert.equal((await ask(`/login?${secret}`)).status, 405);
  assert.equal((await post(secret)).status, 204);
  assert.equal((await post(secret)).status, 401);
  const old = access.createLoginSecret('ann');
  nowMs += 61_000;
  assert.equal((await post(old)).status, 401);
  assert.equal((await ask('/moves.json')).status, 200, 'a session lasts longer');
});

test('a cross-site POST is refused with 403', async () => {
  for (const headers of [
    { origin: 'https://evil.example' },
    { origin: 'null' },
    { 'sec-fetch-site': 'cross-site' },
    { 'sec-fetch-site': 'same-site' },
  ]) {
    assert.equal(
      (await post(access.createLoginSecret('ann'), headers)).status,
      403,
      JSON.stringify(headers),
    );
  }
  const own = { origin: `http://127.0.0.1:${server.port}` };
  for (const headers of [{}, own, { 'sec-fetch-site': 'same-origin' }]) {
    assert.equal(
      (await post(access.createLoginSecret('ann'), headers)).status,
      204,
      JSON.stringify(headers),
    );
    assert.equal((await post('wrong', headers)).status, 401, 'on to authentication');
  }
});

test("/history.json serves the recent history, and /why.json serves a VM's placement verdicts", async () => {
  const { body } = await ask('/history.json');
  assert.deepEqual(Object.keys(JSON.parse(body) as object).slice(0, 2), ['at', 'sentBytesPerSec']);
  assert.ok(Array.isArray(JSON.parse((await ask('/why.json?vm=vm1')).body)));
});

test('a malformed URL causes no server error, and the server keeps running', async () => {
  for (const path of ['//', '/%', '/moves.json?%', '/..', '/why.json']) {
    assert.ok((await ask(path)).status < 500, path);
  }
  assert.equal((await ask('/group.json')).status, 200);
});

test('POST, PUT, DELETE and PATCH on a view return 405', async () => {
  for (const method of ['POST', 'PUT', 'DELETE', 'PATCH']) {
    assert.equal((await ask('/moves', {}, method)).status, 405);
  }
});

test('an event stream client receives a snapshot and then patches', async () => {
  reportMigration(4096);
  const reader = listen();
  await until(() => reader.documents.has('moves/m1-source'));
  reportMigration(2048);
  const left = () =>
    (reader.documents.get('moves/m1-source') as { remainingBytes: number } | undefined)
      ?.remainingBytes;
  await until(() => left() === 2048);
  assert.deepEqual(reader.types.slice(0, 2), ['snapshot', 'patch']);
  node.migrationList = [];
  await until(() => left() === undefined);
  reader.close();
});

test('a client that sends Last-Event-ID receives only the changes since that event', async () => {
  const first = listen();
  await until(() => first.types.length > 0);
  first.close();
  reportMigration(1);
  const second = listen(first.lastId());
  await until(() => second.types.length > 0);
  assert.deepEqual([...second.documents.keys()], ['moves/m1-source']);
  second.close();
});

test('an event stream client beyond the limit of 32 gets 503 with the reason, until others disconnect', async () => {
  const readers = Array.from({ length: 32 }, () => listen());
  await until(() => {
    // The previous test's readers may still be disconnecting.
    for (const [at, reader] of readers.entries()) if (reader.isRefused()) readers[at] = listen();
    return readers.every(({ types }) => types.length > 0);
  });
  const refused = await ask('/feed');
  assert.deepEqual([refused.status, refused.body.includes('32')], [503, true]);
  for (const reader of readers) reader.close();
  let next = listen();
  await until(() => {
    // The server may not have noticed yet that a reader's slot is free.
    if (next.isRefused()) next = listen();
    return next.types.length > 0;
  });
  next.close();
});

test('the compressed files of the web UI total less than 60 KB', () => {
  const files = readStaticFiles();
  const packed = [...files.values()].reduce((sum, file) => sum + file.gzipped.length, 0);
  assert.ok(packed < 60_000, `${packed} bytes`);
});

test('an action requires the same origin, a session, a valid body and an entry in page.actions', async () => {
  const act = (action: object, headers = {}) =>
    ask('/actions', headers, 'POST', JSON.stringify(action));
  const migration = { type: 'move', vm: 'données', to: 'b' };
  node.calls.length = 0;
  assert.equal((await act(migration, { 'sec-fetch-site': 'same-site' })).status, 403);
  assert.equal((await act(migration, { cookie: '' })).status, 401);
  assert.equal((await ask('/actions')).status, 405);
  assert.equal((await act({ ...migration, vm: 'x'.repeat(100_000) })).status, 400);
  assert.equal((await act({ type: 'runPlan', id: 'p' })).status, 403);
  assert.equal(node.calls.length, 0);
  const { status, body } = await act(migration);
  assert.deepEqual(
    [status, body, node.calls],
    [202, '{"id":"m1"}\n', [['migrate', 'données', { to: 'b' }]]],
  );
  assert.match((await act({ type: 'cancel', id: 'gone' })).body, /^ERR_DWCP_MIGRATION_UNKNOWN/);
});

test('1,000 unchanged VMs are sent only once, and a new client does not make other clients miss a change', async (t) => {
  const owner = { owner: 'a', epoch: 1, movingTo: null };
  node.ownerList = Array.from({ length: 1000 }, (_, at) => ({ vm: `vm${at}`, ...owner }));
  node.migrationList = [];
  let reader = listen();
  t.after(() => reader.close());
  // The previous test's readers may still be disconnecting.
  await until(() => {
    if (reader.isRefused()) reader = listen();
    return reader.types.length > 1;
  });
  assert.deepEqual(reader.types.slice(0, 2), ['snapshot', 'alive']);
  node.ownerList = [...node.ownerList, { vm: 'late', ...owner }];
  t.after(listen().close);
  await until(() => reader.documents.has('vms/late'));
});
