/** examples/rebalancer, copied into a project that has installed the package. */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { type FaultPlan, faultCount } from '../../sim/world/fault-plan.ts';
import { freePorts } from '../../src/cli/demo/free-ports.ts';
import { guestProcesses } from '../integration/faults/processes.ts';
import { untilEqual } from '../util/until.ts';
import { compile, install, installed, project, uninstall } from './project.ts';

const example = join(installed, 'examples/rebalancer');
const dwcp = join(installed, 'bin/dwcp.js');

before(() => {
  install();
  cpSync(example, project, { recursive: true });
  compile(...readdirSync(example));
});
after(uninstall);

function run(args: readonly string[], more: NodeJS.ProcessEnv = {}) {
  // A child that inherits this variable reports to the test runner instead of printing.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, ...more };
  const ran = spawnSync(process.execPath, args, { cwd: project, env, encoding: 'utf8' });
  return { status: ran.status, output: ran.stdout + ran.stderr };
}

/** Runs the example's property test with a fixed seed for fast-check. */
function checkProperty(numRuns: number, env?: NodeJS.ProcessEnv) {
  const settings = JSON.stringify({ seed: 1, numRuns });
  const preload = `import fc from 'fast-check'; fc.configureGlobal(${settings});`;
  writeFileSync(join(project, 'seed.js'), preload);
  return run(['--import', './seed.js', 'property.js'], env);
}

function vmProcesses() {
  return guestProcesses('dwcp-guest').filter(({ args }) => args[0]?.startsWith(installed));
}

test('the example has at most 150 lines', () => {
  const text = readdirSync(example).map((name) => readFileSync(join(example, name), 'utf8'));
  assert.ok(text.join('').split('\n').length <= 150);
});

test('the agent spreads six VMs over three real hosts', async (context) => {
  const names = ['a', 'b', 'c'];
  const ports = await freePorts(names.length);
  const hosts = names.map((name, index) => `${name}=127.0.0.1:${ports[index]}`);
  assert.equal(run([dwcp, 'keys', 'init']).status, 0);
  for (const name of names) assert.equal(run([dwcp, 'keys', 'issue', name]).status, 0);

  const agents: ChildProcess[] = hosts.map((self, index) => {
    const args = ['--vms', index === 0 ? '6' : '0', self, ...hosts.toSpliced(index, 1)];
    return spawn(process.execPath, ['main.js', ...args], {
      cwd: project,
      stdio: ['ignore', 'pipe', 'inherit'],
    });
  });
  const exits = agents.map((agent) => once(agent, 'exit'));
  context.after(async () => {
    for (const agent of agents) agent.kill('SIGKILL');
    await Promise.all(exits);
    for (const { pid } of vmProcesses()) process.kill(pid, 'SIGKILL');
  });
  let printed = '';
  agents[0]?.stdout?.on('data', (chunk) => {
    printed += chunk;
  });
  const state = () => {
    const lines = [...printed.matchAll(/^(\S+) is on (.+)\n/gm)];
    const owners = new Map(lines.map(([, vm, owner]) => [vm, owner]));
    return { owners: [...owners.values()].sort().join(''), processes: vmProcesses().length };
  };
  await untilEqual(state, { owners: 'aabbcc', processes: 6 }, 'two VMs on each host');
});

test('its property holds', () => {
  const { status, output } = checkProperty(20);
  assert.equal(status, 0, output);
});

test('its property finds the planted bug, and shrinks it to at most three faults', () => {
  const { status, output } = checkProperty(100, { PLANT_BUG: '1' });
  assert.equal(status, 1, output);
  const printed = /Counterexample: (.+)/.exec(output)?.[1] ?? assert.fail(output);
  const [, plan] = JSON.parse(printed) as [number, FaultPlan];
  assert.ok(faultCount(plan) <= 3, printed);
});

test('each of its seeds is the same run twice', () => {
  const args = ['sim', 'run', 'scenario.js', '--seeds', '1..10', '--check-determinism'];
  const { status, output } = run([dwcp, ...args]);
  assert.equal(status, 0, output);
});
