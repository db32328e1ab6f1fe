/** examples/addresses, copied into a project that has installed the package. */
import assert from 'node:assert/strict';
import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, cpSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { readStartTicks } from '../../src/hypervisors/process/control.ts';
import { type SeparateHosts, startHosts } from '../util/separate-hosts.ts';
import { anyError, showOnTimeout, until, untilEqual } from '../util/until.ts';
import { checkout, compile, install, installed, project, uninstall } from './project.ts';

const HOSTS = ['a', 'b', 'c'];
const ADDRESS = '198.51.100.1';
const QEMU = '-machine q35 -accel tcg -m 64M -nodefaults -display none';
const example = join(installed, 'examples/addresses');
const command = join(installed, 'bin/dwcp.js');

before(() => {
  install();
  cpSync(example, project, { recursive: true });
  compile(...readdirSync(example));
});
after(uninstall);

/** Three hosts, each with routes of its own. */
class Site {
  readonly #hosts: SeparateHosts;
  readonly #config: string;
  readonly #agents = new Map<string, ChildProcess>();
  log = '';

  constructor(hosts: SeparateHosts) {
    this.#hosts = hosts;
    this.#config = join(hosts.local, 'agent.yaml');
  }

  /** Resolves with all that the command printed. */
  dwcp(host: string, ...args: readonly string[]): Promise<string> {
    const shell = ['sh', '-c', 'exec env "$@" 2>&1', 'sh', `DWCP_CONFIG=${this.#config}`];
    return this.#hosts.host(host).run(...shell, process.execPath, command, ...args);
  }

  /** `init` and `join` start a plain agent, which the example then replaces. */
  async createCluster(): Promise<void> {
    const setUp = (host: string, ...args: string[]) => {
      const data = ['--data-dir', join(this.#hosts.local, 'data')];
      return this.dwcp(host, ...args, ...data, '--listen', this.#hosts.host(host).address);
    };
    let printed = await setUp('a', 'init', 'b', 'c', '--name', 'a', '--election-ms', '1000');
    for (const [, host = '', token = ''] of printed.matchAll(/on (\w) run: dwcp join (\S+)/g)) {
      printed += await setUp(host, 'join', token);
    }
    const pids = [...printed.matchAll(/started the agent \(pid (\d+)/g)].map(([, pid]) =>
      Number(pid),
    );
    assert.equal(pids.length, HOSTS.length, printed);
    for (const pid of pids) process.kill(pid, 'SIGTERM');
    await until(() => pids.every((pid) => readStartTicks(pid) === null), 'the plain agents exit');
    const found = execFileSync(process.execPath, [join(checkout, 'scripts/qemu.mjs')]);
    const { binary, args, env } = JSON.parse(String(found));
    const section = `qemu: ${JSON.stringify({ binary, args, env })}\n`;
    for (const host of HOSTS) appendFileSync(this.#hosts.host(host).file('agent.yaml'), section);
  }

  start(host: string): void {
    const main = [join(project, 'main.js'), this.#config, 'br0', join(this.#hosts.local, 'routes')];
    const [program = '', ...args] = [...this.#hosts.host(host).prefix, process.execPath, ...main];
    const agent = spawn(program, args, { stdio: ['ignore', 'ignore', 'pipe'] });
    agent.stderr.on('data', (chunk) => {
      this.log += chunk;
    });
    this.#agents.set(host, agent);
  }

  async stop(host: string): Promise<void> {
    const agent = this.#agents.get(host) ?? assert.fail(`${host} has no agent`);
    agent.kill('SIGTERM');
    assert.deepEqual(await once(agent, 'exit'), [0, null], this.log);
  }

  async ready(): Promise<void> {
    for (const host of HOSTS) {
      const isLinked = async () =>
        /leader \w,.*(?:\n\w +connected.*){2}/s.test(await this.dwcp(host, 'status'));
      await until(isLinked, `${host} has a leader and both peers`, {
        everyMs: 500,
        retriesOn: anyError,
      });
    }
  }

  /** Returns a function that has all changes to the host's routes from now on. */
  async watchRoutes(host: string): Promise<() => string> {
    const [program = '', ...args] = [
      ...this.#hosts.host(host).prefix,
      'ip',
      '-4',
      'monitor',
      'route',
    ];
    let changes = '';
    spawn(program, args).stdout.on('data', (chunk) => {
      changes += chunk;
    });
    let metric = 0;
    await until(() => {
      this.#hosts.host(host).ip(`route add 192.0.2.1 dev br0 metric ${++metric}`);
      return changes !== '';
    }, 'the monitor listens');
    return () => changes;
  }

  /** The routes into the example's pool, by the hosts' kernels. */
  async routes(): Promise<string[]> {
    const routesOf = async (host: string) => {
      const text = await this.#hosts
        .host(host)
        .run('ip', 'route', 'show', 'root', '198.51.100.0/24');
      return [...text.matchAll(/^\S+ dev \S+/gm)].map(([route]) => `${host}: ${route}`);
    };
    return (await Promise.all(HOSTS.map(routesOf))).flat();
  }
}

test("the addresses example moves the route to a VM's address along with the VM, on three real hosts", async (context) => {
  const hosts = await startHosts();
  context.after(hosts.stop);
  const site = new Site(hosts);
  context.after(showOnTimeout(() => site.log.split('\n').slice(-40)));
  const dwcp = async (host: string, line: string): Promise<string> => {
    const output = await site.dwcp(host, ...line.split(' '));
    context.diagnostic(`${host}# dwcp ${line}\n${output}`);
    return output;
  };
  const routedOn = (host: string) => [`${host}: ${ADDRESS} dev br0`];
  await site.createCluster();
  for (const host of HOSTS) site.start(host);
  await site.ready();

  await dwcp('a', `vm define vm1 -- ${QEMU}`);
  await dwcp('a', 'vm start vm1 --on a');
  // No wait is needed, because `prepare` has held the VM back.
  assert.deepEqual(await site.routes(), routedOn('a'));
  context.diagnostic(`routes: ${await site.routes()}`);

  await dwcp('a', 'host drain a');
  const listing = /^vm1 +qemu +running /m;
  const owner = listing.test(await site.dwcp('b', 'vm', 'list')) ? 'b' : 'c';
  assert.match(await dwcp(owner, 'vm list'), listing);
  await untilEqual(() => site.routes(), routedOn(owner), 'only the new host has the route');
  context.diagnostic(`routes: ${await site.routes()}`);

  // The monitor also sees a route that is removed and then added again.
  const changes = await site.watchRoutes(owner);
  await site.stop(owner);
  assert.deepEqual(await site.routes(), routedOn(owner));
  site.start(owner);
  await site.ready();
  assert.deepEqual(await site.routes(), routedOn(owner));
  assert.doesNotMatch(changes(), /Deleted/);
  context.diagnostic(`routes after SIGTERM and a restart of ${owner}: ${await site.routes()}`);

  await dwcp(owner, 'status');
  const scrape =
    "fetch('http://127.0.0.1:7003/metrics').then((reply) => reply.text()).then(console.log)";
  const metrics = await hosts.host(owner).run(process.execPath, '--eval', scrape);
  context.diagnostic(
    `/metrics: ${/^dwcp_guests\b.* 1$/m.exec(metrics)?.[0] ?? assert.fail(metrics)}`,
  );

  await dwcp('a', 'vm stop vm1 --force');
  await untilEqual(() => site.routes(), [], 'a stopped VM has no route');
});

function run(...args: readonly string[]): string {
  // A child that inherits this variable reports to the test runner instead of printing.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  const ran = spawnSync(process.execPath, args, { cwd: project, env, encoding: 'utf8' });
  assert.equal(ran.status, 0, ran.stdout + ran.stderr);
  return ran.stdout;
}

test('the property test of the addresses example passes', (context) => {
  const preload = `import fc from 'fast-check'; fc.configureGlobal({ seed: 1, numRuns: 10 });`;
  writeFileSync(join(project, 'seed.js'), preload);
  const output = run('--import', './seed.js', 'property.js');
  assert.match(output, /\bpass 1$/m);
  context.diagnostic(output);
});

test('the simulation of the addresses example is deterministic for each seed', (context) => {
  context.diagnostic(
    run(command, 'sim', 'run', 'scenario.js', '--seeds', '1..2', '--check-determinism'),
  );
});
