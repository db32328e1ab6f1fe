/** `startAgent` inside the program's own process. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { pino } from 'pino';
import { RunningNode } from '../../../src/actors/assembly/running-node.ts';
import { RestartNeededError } from '../../../src/actors/consensus/cluster-errors.ts';
import { startupGates } from '../../../src/actors/embedder/startup-gate.ts';
import {
  type Agent,
  DwcpError,
  type DwcpNode,
  defineActor,
  type StartAgentOptions,
  startAgent,
} from '../../../src/index.ts';
import { until } from '../../util/until.ts';
import { type Host, setUpHost } from './host.ts';

const text = {
  encode: (value: string) => ({ finish: () => Buffer.from(value) }),
  decode: (bytes: Uint8Array) => Buffer.from(bytes).toString(),
};
const echo = defineActor<null, string, string>({
  name: 'echo',
  message: text,
  reply: text,
  initialState: () => null,
  behavior(state, message, { reply }) {
    reply(message);
    return state;
  },
});

async function start(host: Host, more: StartAgentOptions = {}): Promise<Agent> {
  const logger = pino({ level: 'silent' });
  const agent = await startAgent({ config: host.config, actors: [echo], logger, ...more });
  host.defer(agent.stop);
  return agent;
}

function halt(node: DwcpNode, error: DwcpError = new RestartNeededError('a test')): void {
  assert.ok(node instanceof RunningNode);
  node.halt(error);
}

const admitsVms = (node: DwcpNode): boolean => (startupGates.get(node) ?? assert.fail()).isOpen;
const get = ({ metricsPort }: Host, path: string) =>
  fetch(`http://127.0.0.1:${metricsPort}${path}`, { headers: { connection: 'close' } });

test('startAgent serves actors, admin commands, metrics and the web UI, and installs no signal handlers', async (t) => {
  const host = await setUpHost(t);
  const own = { DWCP_CONFIG: host.config, NOTIFY_SOCKET: `${host.directory}/none` };
  Object.assign(process.env, own);
  t.after(() => {
    for (const name of Object.keys(own)) delete process.env[name];
  });
  const handlers = () => ['SIGHUP', 'SIGINT', 'SIGTERM'].map((name) => process.listenerCount(name));
  const before = handlers();
  const agent = await start(host, { config: undefined });
  assert.equal(admitsVms(agent.node), false);
  await until(() => admitsVms(agent.node), 'the node admits VMs');
  assert.equal(await agent.node.actor(echo).ask('hello'), 'hello');
  assert.equal(await host.askName(), 'a');
  assert.match(await (await get(host, '/metrics')).text(), /^dwcp_guests/m);
  assert.match(await (await get(host, '/')).text(), /<html/);
  assert.deepEqual([handlers(), process.env['NOTIFY_SOCKET']], [before, own.NOTIFY_SOCKET]);
  await agent[Symbol.asyncDispose]();
  await assert.rejects(get(host, '/metrics'));
  await assert.rejects(agent.node.ready(), { code: 'ERR_DWCP_CLOSED' });
});

test('invalid startAgent options are refused with their cause, and a failed start releases its resources', async (t) => {
  const host = await setUpHost(t);
  const refusals: readonly [options: object, cause: RegExp][] = [
    [{ configFile: 'agent.yaml' }, /unknown key "configFile"/],
    [{ config: { id: 'a' } }, /config cannot be/],
    [{ config: `${host.config}.gone` }, /cannot read .*ENOENT/],
    [{ actors: [echo, echo] }, /two actors named "echo"/],
    [{ onStart: true }, /onStart cannot be true/],
    [{ logger: {} }, /logger cannot be/],
  ];
  for (const [options, cause] of refusals) await assert.rejects(start(host, options), cause);
  await assert.rejects(startAgent(host.config as never), /options of startAgent cannot be/);
  const squatter = createServer().listen(host.metricsPort, '127.0.0.1').unref();
  await once(squatter, 'listening');
  await assert.rejects(start(host), { code: 'ERR_DWCP_LISTEN' });
  await once(squatter.close(), 'close');
  await start(host);
  assert.equal(await host.askName(), 'a');
});

test('on a node restart, onStart runs again after its previous call has ended and before the node accepts VMs', async (t) => {
  const host = await setUpHost(t);
  const steps: string[] = [];
  const agent = await start(host, {
    onStart: async (node, { signal }) => {
      steps.push(`start, admits ${admitsVms(node)}`);
      node.streams.accept('image', () => {});
      await once(signal, 'abort');
      steps.push(`abort, admits ${admitsVms(node)}`);
      await until(() => isClosed.has(node), 'the node has closed');
      await setImmediate();
      steps.push('end');
      throw new Error('a consequence of the stop');
    },
  });
  const isClosed = new Set<DwcpNode>();
  const whenAdmitting = async (node: DwcpNode): Promise<void> => {
    node.events$.subscribe({ complete: () => isClosed.add(node) });
    await until(() => admitsVms(node), 'the node admits VMs');
  };
  const first = agent.node;
  await whenAdmitting(first);
  halt(first);
  await until(() => agent.node !== first, 'a new node');
  await whenAdmitting(agent.node);
  assert.equal(await agent.node.actor(echo).ask('again'), 'again');
  assert.equal(await host.askName(), 'a');
  await agent.stop();
  const run = ['start, admits false', 'abort, admits false', 'end'];
  assert.deepEqual(steps, [...run, ...run]);
});

test('without onStart, an agent restarts a halted node, unless that would lose a handler registered on the node', async (t) => {
  const host = await setUpHost(t);
  const agent = await start(host);
  const first = agent.node;
  halt(first);
  await until(() => agent.node !== first, 'a new node');
  const second = agent.node;
  second.streams.accept('image', () => {});
  let reason = '';
  void agent.halted.then(({ message }) => {
    reason = message;
  });
  halt(second);
  await until(() => reason !== '' || agent.node !== second, 'the agent halts');
  assert.match(reason, /would lack its call of accept/);
});

test('an agent halts instead of restarting its node if a handler was registered on agent.node outside onStart', async (t) => {
  const agent = await start(await setUpHost(t), {
    onStart: (_, { signal }) => signal.addEventListener('abort', () => assert.fail('planted')),
  });
  agent.node.eachVm({});
  halt(agent.node);
  assert.match((await agent.halted).message, /would lack its call of eachVm/);
});

test('the whole agent stops when its node halts or stops, or when onStart throws', async (t) => {
  const host = await setUpHost(t);
  const error = new DwcpError('ERR_DWCP_STORAGE', 'the disk failed');
  const halting = await start(host);
  halt(halting.node, error);
  assert.equal(await halting.halted, error);

  const failing = await start(host, { onStart: () => assert.fail('planted') });
  assert.match((await failing.halted).message, /onStart threw: .*planted/);
  assert.equal(admitsVms(failing.node), false);

  await (await start(host)).node.stop();
  const isClosed = () => get(host, '/health').then(() => false, Boolean);
  await until(isClosed, 'the ports are closed');
});

test('stopping an agent during a restart leaves nothing running', async (t) => {
  const host = await setUpHost(t);
  let starts = 0;
  let stopped: Promise<void> | null = null;
  const onStart = (): void => {
    starts += 1;
    if (starts === 2) stopped = agent.stop();
  };
  const agent: Agent = await start(host, { onStart });
  halt(agent.node);
  await until(() => stopped !== null, 'the second start');
  await stopped;
  await assert.rejects(get(host, '/health'));
});
