/**
 * A source QEMU stops responding in the `migration` scenario. The production code must survive
 * that, and the checkers must catch code that does not.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimQemuProcess } from '../../../sim/hypervisor/qemu/process.ts';
import { simulate } from '../../../sim/index.ts';
import { migrationScenario } from '../../../sim/scenarios/migration.ts';
import { QemuGuest } from '../../../src/hypervisors/qemu/guest/guest.ts';
import { RunStateTracker } from '../../../src/protocols/qemu/source/run-state.ts';
import { StreamSource } from '../../../src/protocols/qemu/source/stream.ts';
import { execute } from '../../../src/protocols/vmm/machine.ts';
import { DwcpError, failed } from '../../../src/util/errors.ts';
import { assertFound, planted } from '../planted.ts';

/** More than two time-outs. */
const SILENCE_US = 22_000_000;
const SEEDS = 30;

type Execute = SimQemuProcess['execute'];

const small = { hosts: 3, timing: { chaosUs: 10_000_000 }, workload: { operations: 200 } };
const run = (seed: number) =>
  simulate(migrationScenario({ hasPostcopy: true }), { seed, ...small });

/**
 * The first QEMU in each world that receives `command` stops responding. `work` can ask whether
 * that has happened.
 */
function silentAt(command: string, work: (hasStruck: () => boolean) => void): void {
  const struck = new Set<unknown>();
  const silencing = (original: Execute): Execute =>
    function (this: SimQemuProcess, name, args, done) {
      const { world } = this.qemu.simHost;
      if (name === command && !struck.has(world)) {
        struck.add(world);
        this.qemu.monitor.silence(SILENCE_US);
      }
      original.call(this, name, args, done);
    };
  planted(SimQemuProcess.prototype, 'execute', silencing, () => work(() => struck.size > 0));
}

test('a VM runs again after its QEMU was unresponsive during pre-copy or the switchover', () => {
  for (const command of ['migrate', 'stop']) {
    silentAt(command, (hasStruck) => {
      for (let seed = 1; !hasStruck(); seed += 1) {
        assert.ok(seed <= SEEDS, `no QEMU was sent ${command}`);
        assert.equal(run(seed).violation, null);
      }
    });
  }
});

test('a VM that a dead agent left paused does not stay paused through the next migration', () => {
  let count = 0;
  const leftPaused = (open: QemuGuest['openOutgoing']): QemuGuest['openOutgoing'] =>
    function (this: QemuGuest, options, done) {
      count += 1;
      this.process.recordPauseCause('stopped');
      this.process.execute('stop', {}, () => open.call(this, options, done));
    };
  planted(QemuGuest.prototype, 'openOutgoing', leftPaused, () => {
    for (let seed = 1; count < 5; seed += 1) {
      assert.ok(seed <= SEEDS, 'too few migrations');
      assert.equal(run(seed).violation, null);
    }
  });
});

test('the checkers catch an agent that treats a QMP time-out as a refusal and leaves a VM paused', () => {
  const refusal = failed(new DwcpError('ERR_DWCP_QMP', 'no answer'));
  const impatient = (step: RunStateTracker['step']): RunStateTracker['step'] =>
    function (this: RunStateTracker, input) {
      const hasFailed = input.type === 'answer' && !input.outcome.ok;
      return step.call(this, hasFailed ? { ...input, outcome: refusal } : input);
    };
  // About one seed in five shows it, but those are spread unevenly.
  const hunt = { checker: 'progress', pattern: /runs nowhere/, seeds: 2 * SEEDS, run };
  planted(RunStateTracker.prototype, 'step', impatient, () =>
    silentAt('stop', () => assertFound(hunt)),
  );
});

test("the checkers catch sampling that fills an unresponsive QEMU's command queue", () => {
  const eager = (step: StreamSource['step']): StreamSource['step'] =>
    function (this: StreamSource, input) {
      const isDue = input.type === 'timer' && input.tag === 'sample';
      return [...step.call(this, input), ...(isDue ? [execute(input.tag, 'query-migrate')] : [])];
    };
  const hunt = { checker: 'qmp-queue', seeds: SEEDS, run };
  planted(StreamSource.prototype, 'step', eager, () =>
    silentAt('migrate', () => assertFound(hunt)),
  );
});
