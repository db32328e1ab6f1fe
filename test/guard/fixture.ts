/** The real guard with a stand-in for its watchdog, and a client that stands for the agent. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { isAlive } from '../../src/hypervisors/process/control.ts';
import type { GuardedVm, WatchAnswer } from '../../src/ports/guard.ts';
import type { GuestReference } from '../../src/ports/hypervisor/guest.ts';
import { socketGuard } from '../../src/system/guard.ts';
import { toPromise } from '../../src/util/promised.ts';
import { startGuard, type TestGuard, type TestGuardOptions } from '../util/guard.ts';
import { hangMount } from '../util/hung-mount.ts';
import { until } from '../util/until.ts';

export const HOUR_MS = 3_600_000;
export const WOULD_RESET = /would reset the host/;
export const ROOT = { skip: process.getuid?.() !== 0 && 'freezing a VM needs root' };

export interface Agent {
  list(): Promise<readonly GuardedVm[]>;
  watch(...vms: GuardedVm[]): Promise<WatchAnswer>;
  due(reference: GuestReference, inMs: number, isParked?: boolean): GuardedVm;
}

export interface Fixture extends Agent {
  readonly guard: TestGuard;
  readonly directory: string;
  readonly storage: string;
  /** From now on, every path into the storage hangs. Returns what ends that. */
  hang(): () => void;
}

export function agentAt(socket: string, name = '/var/lib/dwcp/a'): Agent {
  const guard = socketGuard(socket, name);
  return {
    list: () => toPromise<readonly GuardedVm[]>((done) => guard.list(done)),
    watch: (...vms) => toPromise<WatchAnswer>((done) => guard.watch(vms, done)),
    due: (reference, inMs, isParked = false) => ({
      reference,
      deadlineUs: guard.nowUs() + inMs * 1000,
      isParked,
    }),
  };
}

export async function setUp(t: TestContext, options: TestGuardOptions = {}): Promise<Fixture> {
  const guard = await startGuard(t, { timeoutMs: 1_000, ...options });
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-guarded-'));
  const storage = join(directory, 'storage');
  mkdirSync(storage);
  let heal = (): void => {};
  t.after(() => {
    heal();
    rmSync(directory, { recursive: true });
  });
  const hang = (): (() => void) => {
    heal = hangMount(storage);
    return heal;
  };
  return { guard, directory, storage, hang, ...agentAt(guard.socket) };
}

export function exitOf(vm: GuestReference): Promise<unknown> {
  return until(() => !isAlive(vm), `process ${vm.pid} exits`);
}
