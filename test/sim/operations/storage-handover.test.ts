/** Handing shared storage over between whole agents, and what happens without each of its steps. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { AccessKind } from '../../../sim/hypervisor/disk/volume-access.ts';
import { calmPlan, simulate } from '../../../sim/index.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import { QemuStorageHandover } from '../../../src/hypervisors/vmm/handover/handover.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import { planted } from '../planted.ts';

const skipped = () => (done: Completion<void>) => done(succeeded(undefined));

/** Migrates `db` once. Returns the violation, or else how the migration ended. */
function migrate(kind: AccessKind, more: readonly Feature[] = []): string {
  let result = 'unfinished';
  function* script(op: Operator): Script {
    yield* op.sleep(5);
    const { process } = op.site.copies.of('db')[0] ?? assert.fail('the VM runs');
    const { access } = process.block.node('vda');
    process.catchUp();
    access.flush(process.host);
    access.kind = kind;
    // The guest writes after every flush that it lives to see, however short the migration is.
    const flush = access.flush.bind(access);
    access.flush = (host) => {
      flush(host);
      if (process.isExecuting) access.written(process, 0);
    };
    const to = op.site.world.hostAt(process.simHost.index + 1).name;
    yield* op.run(process.simHost, { type: 'migrate', vm: 'db', options: { to } });
    if (process.isExecuting) result = 'stayed';
    else result = kind === 'ceph' && access.holder === process ? 'lock left behind' : 'moved';
  }
  const onRun = ({ site }: OperationsRun): void =>
    void perform(site.world, script(new Operator(site, 'test')), () => {});
  const scenario = operationsScenario({ features: ['sharedDisk', ...more], onRun });
  const idle = { plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 4_000_000 } };
  const { violation } = simulate(scenario, { seed: 1, hosts: 3, ...idle });
  return violation === null ? result : `${violation.checker}: ${violation.message}`;
}

it('the QEMU and libvirt drivers both migrate a VM with a cached volume and one with a Ceph image', () => {
  for (const features of [[], ['domains', 'sharedRam']] as const)
    for (const kind of ['cached', 'ceph'] as const) assert.equal(migrate(kind, features), 'moved');
});

it('the checkers catch a source that does not flush its disk cache', () => {
  planted(QemuStorageHandover.prototype, 'flush', skipped, () =>
    assert.match(migrate('cached'), /^last-write: .* still in the cache of/),
  );
});

it('a failed flush leaves the VM running at its source', () => {
  const error = new DwcpError('ERR_DWCP_STORAGE', 'cannot flush');
  const failing = () => (done: Completion<void>) => done(failed(error));
  planted(QemuStorageHandover.prototype, 'flush', failing, () =>
    assert.equal(migrate('cached'), 'stayed'),
  );
});

it('the checkers catch a source that is frozen while it holds the Ceph lock', () => {
  const found = () => assert.match(migrate('ceph'), /^handover: db is frozen/);
  planted(QemuStorageHandover.prototype, 'release', () => () => {}, found);
});

it('a Ceph lock that the destination does not acquire remains after the source exits', () => {
  planted(QemuStorageHandover.prototype, 'acquireLocks', skipped, () =>
    assert.equal(migrate('ceph'), 'lock left behind'),
  );
});
