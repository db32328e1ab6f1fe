/** Processes that stand for VMs. They and their cgroups end with the test. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { TestContext } from 'node:test';
import { identifyProcess } from '../../src/hypervisors/process/control.ts';
import { cgroupMountPoint, cgroupPathOf } from '../../src/hypervisors/process/control-group.ts';
import { openFileNamesOf } from '../../src/hypervisors/process/find.ts';
import type { GuestReference } from '../../src/ports/hypervisor/guest.ts';
import { testQemu } from '../disks/images.ts';
import type { Host } from '../util/hosts/host.ts';
import { anyError, until } from '../util/until.ts';

export interface TestQemu {
  readonly vm: GuestReference;
  /** Runs a command of qemu-io on the drive `disk`. */
  io(command: string): Promise<void>;
}

function start(t: TestContext, [program = '', ...args]: readonly string[], env = {}) {
  const child = spawn(program, args, {
    stdio: ['pipe', 'pipe', 'ignore'],
    env: { ...process.env, ...env },
  });
  const identity = identifyProcess(child.pid ?? 0) ?? assert.fail(`${program} did not start`);
  const exited = once(child, 'exit');
  t.after(async () => {
    child.kill('SIGKILL');
    await exited;
    await removeCgroup(`${cgroupMountPoint()}${cgroupPathOf('self')}/dwcp-frozen-${identity.pid}`);
  });
  const vm: GuestReference = { kind: 'qemu', name: 'my web', socketPath: '/run/a b', ...identity };
  return { child, vm };
}

export function run(t: TestContext, command: readonly string[], env = {}): GuestReference {
  return start(t, command, env).vm;
}

/** A process that has opened what the shell's `redirections` say. */
export async function startVm(t: TestContext, redirections = ''): Promise<GuestReference> {
  const vm = run(t, ['bash', '-c', `exec sleep 600 ${redirections} 9</dev/zero`]);
  await until(() => openFileNamesOf(vm.pid).includes('/dev/zero'));
  return vm;
}

/** A paused QEMU with these further arguments. */
export async function startQemu(t: TestContext, more: string, host?: Host): Promise<TestQemu> {
  const { binary, args = [], env } = host?.qemu(testQemu()) ?? testQemu();
  const machine = `-nodefaults -display none -S -m 16 -qmp stdio ${more}`.split(' ');
  const { child, vm } = start(t, [binary, ...args, ...machine], env);
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const ask = async (execute: string, values = {}): Promise<void> => {
    child.stdin.write(`${JSON.stringify({ execute, arguments: values })}\n`);
    for (let line = ''; !line.startsWith('{"return"'); )
      line = (await lines.next()).value ?? assert.fail('QEMU has exited');
  };
  await ask('qmp_capabilities');
  const io = (command: string) =>
    ask('human-monitor-command', { 'command-line': `qemu-io disk "${command}"` });
  return { vm, io };
}

/** Whether its cgroup, or one above it, is told to freeze. */
export function isFrozen({ pid }: GuestReference): boolean {
  const names = cgroupPathOf(pid)?.split('/') ?? [];
  return names.some((_, at) => {
    const file = join(`${cgroupMountPoint()}`, ...names.slice(0, at + 1), 'cgroup.freeze');
    return existsSync(file) && readFileSync(file, 'utf8') === '1\n';
  });
}

/** Moves the VMs into a new cgroup of that hierarchy, and returns its directory. */
export function moveToNewCgroup(
  t: TestContext,
  vms: readonly GuestReference[],
  hierarchy = `${cgroupMountPoint()}`,
): string {
  const cgroup = mkdtempSync(join(hierarchy, 'dwcp-test-'));
  t.after(() => removeCgroup(cgroup));
  for (const { pid } of vms) writeFileSync(join(cgroup, 'cgroup.procs'), `${pid}`);
  return cgroup;
}

async function removeCgroup(cgroup: string): Promise<void> {
  if (!existsSync(cgroup)) return;
  for (const entry of readdirSync(cgroup, { withFileTypes: true }))
    if (entry.isDirectory()) await removeCgroup(join(cgroup, entry.name));
  const isRemoved = (): boolean => {
    if (existsSync(cgroup)) rmdirSync(cgroup);
    return true;
  };
  await until(isRemoved, `${cgroup} is removed`, { retriesOn: anyError });
}
