/** The soak's operator reports a migration or a drain that fails. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import type { Guests } from './guests.ts';
import { Operator } from './operator.ts';
import { type Criterion, Verdict } from './verdict.ts';
import { VMS, type Vm } from './vms.ts';

const FAILED = ['no failed operation'];
const VM: Vm = VMS[0] ?? assert.fail();

/** Guests that have counted further each time they are asked. */
function runningGuests(hostOf: (vm: Vm) => string): Guests {
  let highestTick = 0;
  const of = (): { highestTick: number } => {
    highestTick += 100;
    return { highestTick };
  };
  return { of, hostOf } as unknown as Guests;
}

/** The migration rejects with `error`, or succeeds if that is null. */
async function migrationFailures(
  error: Error | null,
  hasFault: boolean,
): Promise<readonly Criterion[]> {
  const receipt = { memory: 'stream', verified: true, differentPages: 0, disks: [] };
  const migrate = (): Promise<unknown> =>
    error ? Promise.reject(error) : Promise.resolve(receipt);
  const lab = { client: () => ({ migrate }) } as unknown as LibvirtCluster;
  const [guests, verdict] = [runningGuests(() => 'a'), new Verdict()];
  await new Operator(lab, guests, verdict).migrate(VM, 'b', hasFault);
  return verdict.failed;
}

/** Drains host a, which has all VMs. */
async function drainFailures(fault: {
  readonly failingCommand?: string;
  readonly leftBehind?: Vm;
}): Promise<readonly Criterion[]> {
  let isDrained = false;
  const dwcp = async (_host: string, _group: string, command: string): Promise<void> => {
    isDrained = true;
    if (command === fault.failingCommand) throw new Error(`${command} failed`);
  };
  const guests = runningGuests((vm) => (isDrained && vm !== fault.leftBehind ? 'b' : 'a'));
  const verdict = new Verdict();
  await new Operator({ dwcp } as unknown as LibvirtCluster, guests, verdict).drain('a', 'b');
  return verdict.failed;
}

test('a migration may fail only under an injected fault', async () => {
  const error = new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'b is unreachable');
  assert.deepEqual(await migrationFailures(null, false), []);
  assert.deepEqual(await migrationFailures(error, false), FAILED);
  assert.deepEqual(await migrationFailures(error, true), []);
});

test('no injected fault excuses a migration whose pages differ', async () => {
  const error = new DwcpError('ERR_DWCP_VERIFY_FAILED', '1 page differs');
  assert.deepEqual(await migrationFailures(error, true), ['no corrupt memory']);
});

test('a drain fails if a command fails or a VM stays on the host', async () => {
  assert.deepEqual(await drainFailures({}), []);
  assert.deepEqual(await drainFailures({ failingCommand: 'drain' }), FAILED);
  assert.deepEqual(await drainFailures({ failingCommand: 'restore' }), FAILED);
  assert.deepEqual(await drainFailures({ leftBehind: VM }), FAILED);
});
