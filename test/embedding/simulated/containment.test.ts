/** An agent's calls must not reach the test's own directory, servers and child process. */
import './saved-early.ts';
import assert from 'node:assert/strict';
import { AsyncResource } from 'node:async_hooks';
import childProcess, { execFile, execFileSync, spawn } from 'node:child_process';
import cluster from 'node:cluster';
import dgram from 'node:dgram';
import dns from 'node:dns/promises';
import { EventEmitter, once } from 'node:events';
import fs from 'node:fs';
import http from 'node:http';
import http2 from 'node:http2';
import { createRequire } from 'node:module';
import net from 'node:net';
import os from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { promisify } from 'node:util';
import v8 from 'node:v8';
import { Worker } from 'node:worker_threads';
import { TripwireError } from '../../../sim/index.ts';
import type { DwcpNode } from '../../../src/index.ts';
import { until } from '../../util/until.ts';
import { runToEnd, violationOf } from './agents.ts';
import { early, realSetTimeout } from './saved-early.ts';

const require = createRequire(import.meta.url);
const host = '127.0.0.1';
const directory = fs.mkdtempSync(join(os.tmpdir(), 'dwcp-contain-'));
const path = join(directory, 'made');
const kept = join(directory, 'kept');
const file = await fs.promises.open(kept, 'w');
const script = join(directory, 'script.cjs');
fs.writeFileSync(script, `require('node:fs').writeFileSync(${JSON.stringify(path)}, '')`);

/** What the servers and the child have received. */
const arrived: string[] = [];

async function listen(server: net.Server): Promise<number> {
  await once(server.listen(0, host), 'listening');
  return (server.address() as net.AddressInfo).port;
}

const web = http.createServer((_, response) => response.end(void arrived.push('request')));
web.on('connection', () => arrived.push('connection')).keepAliveTimeout = 0;
const port = await listen(web);
const url = `http://${host}:${port}`;
const agent = new http.Agent({ keepAlive: true });
const get = (): Promise<unknown> =>
  new Promise((resolve) => http.get(url, { agent }, (reply) => reply.resume().on('end', resolve)));
await get();
const socket = net.connect(port, host);
await once(socket, 'connect');

const idle = net.createServer();
await listen(idle);

const web2 = http2.createServer();
web2.on('stream', (stream) => stream.on('data', () => arrived.push('data')));
web2.on('stream', () => arrived.push('stream'));
const session = http2.connect(`http://${host}:${await listen(web2)}`);
const upload = session.request({ ':method': 'POST' });
await once(web2, 'stream');

const udp = dgram.createSocket('udp4').on('message', () => arrived.push('datagram'));
await once(udp.bind(0, host), 'listening');
const udpPort = udp.address().port;
const resolver = new dns.Resolver({ tries: 1, timeout: 100 });
resolver.setServers([`${host}:${udpPort}`]);

const child = spawn('cat');
child.stdout.on('data', (data) => arrived.push(`echo ${data}`));
const pid = child.pid as number;
const worker = new Worker('setInterval(() => {}, 1e6)', { eval: true });
await once(worker, 'online');
arrived.length = 0;

after(async () => {
  for (const each of [agent, socket, upload, session]) each.destroy();
  for (const each of [web, web2, idle, udp]) each.close();
  child.kill();
  await Promise.all([worker.terminate(), file.close()]);
  fs.rmSync(directory, { recursive: true });
});

const REQUEST = 'GET / HTTP/1.1\r\nHost: a\r\n\r\n';
const ignore = (): void => {};

/** Each call, and the name under which it must be refused. */
const CALLS: readonly (readonly [refused: string, call: () => unknown])[] = [
  ['node:child_process.execFile', () => promisify(execFile)('touch', [path])],
  ['node:child_process.exec', () => promisify(childProcess.exec)(`touch ${path}`)],
  ['node:child_process.spawnSync', () => require('node:child_process').spawnSync('touch', [path])],
  ['node:cluster.setupPrimary', () => cluster.setupPrimary({ exec: script })],
  ['node:worker_threads.Worker', () => new Worker(script)],
  ['node:v8.writeHeapSnapshot', () => v8.writeHeapSnapshot(path)],
  ['process.report.writeReport', () => process.report.writeReport(path)],
  ['process.report.getReport', () => process.report.getReport()],
  ['process.chdir', () => process.chdir(directory)],
  ['process.umask', () => process.umask(process.umask())],
  ['node:os.setPriority', () => os.setPriority(pid, 19)],
  ['net.Socket.connect', () => new net.Socket().connect(path)],
  ['node:dns/promises.lookup', () => dns.lookup('a.test')],
  // Objects from before the run.
  ['net.Socket.write', () => socket.write(REQUEST)],
  ['net.Socket.destroy', () => socket.destroy()],
  ['net.Socket.write', () => child.stdin.write('text')],
  ['net.Server.close', () => idle.close()],
  ['Http2Session.request', () => session.request()],
  ['Http2Stream.write', () => upload.write('text')],
  ['dgram.Socket.send', () => udp.send('text', udpPort, host)],
  ['ChannelWrap.queryA', () => resolver.resolve4('a.test')],
  ['ChildProcess.kill', () => child.kill()],
  ['Worker.terminate', () => worker.terminate()],
  ['node:fs binding.writeBuffer', () => file.writeFile('text')],
  // Functions from before the simulator.
  ['ChildProcess.spawn', () => early.execFile('touch', [path])],
  ['node:spawn_sync binding.spawn', () => early.childProcess.execSync(`touch ${path}`)],
  ['node:fs binding.mkdir', () => early.fs.mkdirSync(path)],
  ['node:fs binding.writeFileUtf8', () => early.fs.writeFileSync(path, 'text')],
  ['node:fs binding.rename', () => early.fs.rename(kept, path, ignore)],
  ['node:fs binding.openFileHandle', () => early.files.writeFile(path, 'text')],
  ['FSEvent.start', () => early.fs.watch(directory)],
  ['net.Socket.connect', () => early.net.connect(path)],
  ['net.Server.listen', () => early.net.createServer().listen(path)],
  ['dgram.Socket.bind', () => early.dgram.createSocket('udp4').bind(0, host)],
  ['node:cares_wrap binding.getaddrinfo', () => early.dns.lookup('localhost', ignore)],
  ['process._kill', () => early.kill(pid)],
  ['Worker.startThread', () => new early.Worker(script)],
];

for (const [index, [refused, call]] of CALLS.entries()) {
  test(`calling ${refused} in a simulation throws and fails the run (${index})`, async () => {
    let thrown: unknown;
    const violation = await violationOf(async () => {
      try {
        await call();
      } catch (error) {
        thrown = error;
      }
    });
    assert.ok(thrown instanceof TripwireError, String(thrown));
    assert.equal(thrown.what, refused);
    assert.equal(violation?.checker, 'tripwire');
    assert.match(violation.message, /give the agent a fake from setUp/);
  });
}

test("a simulated host's loopback is its own, also for functions and pools from before the run", async () => {
  await runToEnd(async () => {
    const refused = { code: 'ECONNREFUSED' };
    await assert.rejects(once(early.net.connect(port, host), 'connect'), refused);
    await assert.rejects(once(early.http.get(url, { agent }), 'response'), refused);
    await assert.rejects(once(http2.connect(url), 'connect'), refused);
    await assert.rejects(
      early.fetch(url).catch(({ cause }) => Promise.reject(cause)),
      refused,
    );
  });
});

test('no figure of the real machine reaches an agent', async () => {
  await runToEnd(() => {
    const figures = [
      os.hostname(),
      `${os.hostname}`,
      os.cpus().length,
      os.availableParallelism(),
      os.loadavg(),
    ];
    assert.deepEqual(figures, ['host-0', 'host-0', 8, 8, [0, 0, 0]]);
  });
});

test('in a simulation, a saved readFileSync cannot read real files, even from a mock or while a module loads', async (t) => {
  const module = join(directory, 'reading.cjs');
  fs.writeFileSync(module, 'globalThis.readEarly(__filename)');
  Reflect.set(globalThis, 'readEarly', early.fs.readFileSync);
  t.after(() => fs.rmSync(module));
  // Both files exist only on the real disk, and all but the loader get the host's files.
  assert.match((await violationOf(() => require(module)))?.message ?? '', /ENOENT.*reading\.cjs/);
  const spy = t.mock.fn(early.fs.readFileSync);
  assert.match((await violationOf(() => spy(kept)))?.message ?? '', /ENOENT.*kept/);
});

const WAITS: Readonly<Record<string, () => Promise<unknown>>> = {
  'a real timer': () => new Promise((resolve) => realSetTimeout(resolve, 1)),
  'hashing on a thread': () => early.pbkdf2('text', 'salt', 1, 8, 'sha256'),
  'random bytes from a thread': () => early.randomBytes(1),
  'a promise from outside': () => outside,
  'a promise of its own that the test resolves': () =>
    new Promise<void>((resolve) => {
      wake = resolve;
    }),
};
let outside: Promise<unknown>;
let wake: () => void;

for (const [what, wait] of Object.entries(WAITS)) {
  test(`an agent woken by ${what} after its simulation has ended cannot spawn a process`, async () => {
    outside = new Promise<void>((resolve) => {
      wake = resolve;
    });
    let outcome: unknown;
    await violationOf(async () => {
      await wait();
      try {
        outcome = execFileSync('touch', [path]);
      } catch (error) {
        outcome = error;
      }
    });
    wake();
    await until(() => outcome !== undefined, 'the agent to wake');
    assert.match(String(outcome), /execFileSync.*the run has ended/);
  });
}

test('a callback created outside a simulation cannot spawn a process when a simulated agent triggers it', async () => {
  const touch = () => execFileSync('touch', [path]);
  const jobs = new EventEmitter();
  const worker = assert.rejects(once(jobs, 'job').then(touch), TripwireError);
  for (const agent of [() => jobs.emit('job'), AsyncResource.bind(touch)]) {
    assert.match((await violationOf(agent))?.message ?? '', /execFileSync.*the run woke this code/);
  }
  await worker;
});

test("stopping a node after its simulation has ended does not run the agent's abort listeners", async () => {
  const nodes: DwcpNode[] = [];
  await runToEnd((node, { signal }) => {
    nodes.push(node);
    signal.addEventListener('abort', () => fs.writeFileSync(path, ''));
  });
  await nodes[0]?.stop();
  assert.deepEqual([nodes.length > 0, fs.existsSync(path)], [true, false]);
});

test('the blocked calls of the earlier tests had no real effect, and real I/O still works outside a simulation', async () => {
  // Each answer comes after whatever was sent on its channel before.
  await get();
  await promisify(session.ping.bind(session))();
  udp.send('last', udpPort, host);
  await once(udp, 'message');
  child.stdin.write('last');
  await once(child.stdout, 'data');
  socket.write(REQUEST);
  await once(socket, 'data');
  assert.deepEqual(arrived, ['request', 'datagram', 'echo last', 'request']);
  assert.deepEqual(fs.readdirSync(directory), ['kept', 'script.cjs']);
  assert.equal(fs.readFileSync(kept, 'utf8'), '');
  assert.deepEqual(await promisify(execFile)('echo', ['a']), { stdout: 'a\n', stderr: '' });
  assert.ok(socket.constructor === net.Socket && socket instanceof net.Socket);
});

test('in a simulation, require() and harmless queries such as os.tmpdir() and process.cwd() use the real system', async () => {
  const read = (): unknown[] => [
    ...[os.tmpdir(), os.userInfo(), `${os.platform}`, net.isIP(host)],
    ...[process.cwd(), process.umask(), process.getuid?.()],
    new net.BlockList().check(host),
  ];
  const expected = read();
  const module = join(directory, 'module.cjs');
  fs.writeFileSync(module, 'module.exports = 7');
  await runToEnd(() => {
    assert.deepEqual(read(), expected);
    assert.equal(require(module), 7);
  });
});

test('Error.prepareStackTrace may read real files in a simulation, as source map support does', async (t) => {
  const { prepareStackTrace } = Error;
  t.after(() => Object.assign(Error, { prepareStackTrace }));
  await runToEnd(() => {
    Error.prepareStackTrace = () => fs.readFileSync(script, 'utf8');
    const { stack } = new Error();
    Error.prepareStackTrace = prepareStackTrace;
    assert.match(stack ?? '', /writeFileSync/);
  });
});

// Node 20 has no SQLite, so there this file has one test fewer.
if (process.versions['sqlite'] !== undefined) {
  test('in a simulation, an in-memory SQLite database works and one on disk is blocked', async () => {
    const { DatabaseSync } = require('node:sqlite');
    const onDisk = new DatabaseSync(join(directory, 'database'));
    const create = onDisk.prepare('CREATE TABLE t (a)');
    for (const call of [
      () => new DatabaseSync(path),
      () => new DatabaseSync(':memory:').exec(`ATTACH '${path}' AS other`),
      () => onDisk.exec('CREATE TABLE t (a)'),
      () => create.run(),
    ]) {
      assert.equal((await violationOf(call))?.checker, 'tripwire');
    }
    assert.deepEqual(onDisk.prepare('SELECT * FROM sqlite_master').all(), []);
    assert.equal(fs.existsSync(path), false);
    onDisk.close();
    await runToEnd(() => {
      assert.equal(new DatabaseSync(':memory:').prepare('SELECT 7 AS a').get().a, 7);
    });
  });
}
