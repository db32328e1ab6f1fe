/**
 * Each checker of the `operations` scenario must catch its fault, planted in an otherwise
 * fault-free cluster.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { storageOf } from '../../../sim/hypervisor/disk/storage.ts';
import { calmPlan, simulate } from '../../../sim/index.ts';
import type { Copy } from '../../../sim/operations/journal.ts';
import { canCommit } from '../../../sim/operations/operator/hints.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { memorySpec } from '../../../sim/operations/site/catalog.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { SimHost } from '../../../sim/world/world.ts';
import { DwcpError, succeeded } from '../../../src/util/errors.ts';

interface Scene extends Pick<OperationsRun, 'site' | 'checks'> {
  readonly op: Operator;
  /** The process of `db`, which has a shared disk. */
  readonly db: Copy;
  readonly owner: SimHost;
  readonly other: SimHost;
}

/**
 * `plant` is called once the VMs are running, and may return a script. Returns the run's violation.
 */
function finding(plant: (scene: Scene) => unknown): string {
  const onRun = ({ site, checks }: OperationsRun): void => {
    const op = new Operator(site, 'test');
    function* script(): Script {
      while (site.isCalm) yield* op.sleep(0.2);
      yield* op.sleep(0.5);
      const db = site.copies.of('db')[0] ?? assert.fail();
      const owner = db.process.simHost;
      const other = site.world.hostAt(owner.index + 1);
      yield* (plant({ site, checks, op, db, owner, other }) as Script<unknown> | undefined) ?? [];
    }
    perform(site.world, script(), () => {});
  };
  const scenario = operationsScenario({ features: ['sharedDisk'], onRun });
  const idle = { plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 4_000_000 } };
  const { violation } = simulate(scenario, { seed: 1, hosts: 3, ...idle });
  return violation === null ? 'none' : `${violation.checker}: ${violation.message}`;
}

/**
 * Ends the run with a final check's current result, so that the test need not wait for the
 * wrap-up's timeout.
 */
function report({ site }: Scene, problem: string | null): void {
  if (problem !== null) site.world.violate('final', problem);
}

describe('the checkers of the operations scenario', () => {
  it('report nothing in a cluster without faults', () => {
    assert.equal(
      finding(() => {}),
      'none',
    );
  });

  it('catch the killing of a healthy VM, and distinguish it from an injected fault', () => {
    assert.match(
      finding(({ db }) => db.process.kill()),
      /^healthy-vms: .* ended db/,
    );
    assert.equal(
      finding(({ site, db }) => site.copies.kill(db)),
      'none',
    );
  });

  it('catch a VM process that no agent lists', () => {
    const found = finding(function* (scene) {
      scene.site.agents
        .guests(scene.other)
        .start({ kind: 'memory', vm: 'web', pageCount: 4, epoch: 1 });
      yield* scene.op.sleep(0.1);
      report(scene, scene.checks.custody.findUnresolvedMismatch());
    });
    assert.match(found, /a process of web lives on .* does not list it/);
  });

  it('catch a VM entry that remains after its process has exited', () => {
    const found = finding(function* (scene) {
      scene.site.machine(scene.owner).powerOff(60_000_000, false);
      yield* scene.op.sleep(0.1);
      report(scene, scene.checks.custody.findUnresolvedMismatch());
    });
    assert.match(found, /the log has an entry for \w+, which has ended/);
  });

  it('catch a VM that cannot be started again', () => {
    const found = finding(({ site, db, owner }) => {
      site.copies.kill(db);
      storageOf(owner).remove('/shared/db.raw');
    });
    assert.match(found, /^way-out: db does not start/);
  });

  it('catch a boot from a disk that is missing a write', () => {
    const found = finding(({ site, db, owner }) => {
      site.copies.kill(db);
      storageOf(owner).find('/shared/db.raw')?.bytes.fill(0);
    });
    assert.match(found, /^last-write: db runs at .* on a disk that lost a write/);
  });

  it('catch a VM that runs although it should be paused', () => {
    const found = finding(({ site, db }) => {
      db.process.setRunning(false);
      site.agents.log.vm('db').isPausedByOperator = true;
      db.process.setRunning(true);
    });
    assert.match(found, /^last-write: db was paused/);
  });

  it('catch a cluster that commits nothing, although no voter lost its data directory', () => {
    const found = finding(({ site, owner, other }) => {
      for (const machine of [owner, other].map((host) => site.machine(host))) {
        machine.stopAgent(0);
        machine.lock();
      }
    });
    assert.match(found, /^quorum-commits: nothing is committed/);
  });

  it('catch two different states at one log index', () => {
    const found = finding(({ site, op, other }) => {
      site.agents.node(other)?.log.machine.apply({ type: 'register', vm: 'x', host: other.name });
      return canCommit(op, other);
    });
    assert.match(found, /^same-state: /);
  });

  it('catch a failover claim made without fencing the owner, and the fencing of a live host', () => {
    const unfenced = finding(({ site, other }) => {
      const ownership = site.agents.node(other)?.ownership ?? assert.fail();
      const epoch = ownership.get('db')?.epoch ?? 0;
      const claim = {
        type: 'claim',
        vm: 'db',
        epoch,
        host: other.name,
        operator: 'fencing',
      } as const;
      ownership.propose([claim], null, () => {});
    });
    assert.match(unfenced, /^fenced-first: .* without having fenced/);
    const hasty = finding(({ site, owner, other }) => {
      site.journal.record('fencing', other, { target: owner, stage: 'begun' });
    });
    assert.match(hasty, /^fenced-first: .* which it has just heard/);
  });

  it('catch a failover claim without fencing that appears in the log with no observed proposal', () => {
    const found = finding(({ site, owner, other }) => {
      const by = { type: 'claimed', operator: 'fencing', from: owner.name } as const;
      const now = { vm: 'db', owner: other.name, epoch: 9, by, migration: null };
      site.journal.record('entry', other, { vm: 'db', now });
    });
    assert.match(found, /^fenced-first: .* without having fenced/);
  });

  it('catch a change of voters that would leave no quorum', () => {
    const found = finding(function* ({ site, op }) {
      const [at, away, leaving] = site.world.hosts as [SimHost, SimHost, SimHost];
      site.machine(away).stopAgent(2_000_000);
      yield* op.sleep(1);
      const command = { type: 'dismiss', host: leaving.name, isFenced: false } as const;
      site.journal.record('proposed', at, { command });
    });
    assert.match(found, /^host\/keeps-quorum: .* no quorum/);
  });

  it('catch a boot without a new epoch, and a claim that no operator requested', () => {
    for (const at of ['owner', 'other'] as const) {
      const found = finding((scene) => void scene.site.beginBoot(scene[at], 'db', memorySpec(0)));
      assert.match(found, /^host\/owner-first: /);
    }
    const claimOn = (at: 'owner' | 'other') =>
      finding((scene) => {
        const command = { type: 'claim', vm: 'db', epoch: 1, host: '', operator: 'ada' } as const;
        scene.site.journal.record('proposed', scene[at], { command });
      });
    assert.match(claimOn('other'), /^host\/claims-as-told: /);
    assert.match(claimOn('owner'), /^host\/no-old-copy: /);
  });

  it('catch a host that gives up ownership of a running VM', () => {
    const found = finding(({ site, owner, db }) => {
      const run = { vm: 'db', host: owner.name, epoch: db.process.epoch };
      site.agents.node(owner)?.ownership.propose([{ type: 'unregister', ...run }], null, () => {});
    });
    assert.match(found, /^host\/gone-first: /);
  });

  it('catch a fencing command that continues after its target host has returned', () => {
    const found = finding(function* ({ site, op, owner, other }) {
      site.machine(owner).stopAgent(4_000_000);
      yield* op.sleep(3.3);
      site.journal.record('fencing', other, { target: owner, stage: 'begun' });
    });
    assert.match(found, /^fencing-ends: /);
  });

  it('catch a migration commit while the source QEMU is not frozen', () => {
    const found = finding(({ site, owner, other }) => {
      const by = { type: 'migrated', migrationId: 'm1', from: owner.name } as const;
      const now = { vm: 'db', owner: other.name, epoch: 9, by, migration: null };
      site.journal.record('entry', other, { vm: 'db', now });
    });
    assert.match(found, /^frozen-first: /);
  });

  it('catch a stop that reports success while the VM still runs', () => {
    const found = finding(({ site, owner }) => {
      const command = { type: 'stop', vm: 'db', force: true } as const;
      const call = { host: owner, command, beganUs: site.world.nowUs };
      site.journal.record('answered', owner, { call, outcome: succeeded(null) });
    });
    assert.match(found, /^answers: stop .* db still runs/);
  });

  it('catch a command that never gets a response', () => {
    const found = finding((scene) => {
      scene.owner.pause();
      scene.op.begin(scene.owner, { type: 'start', vm: 'db' }, () => {});
      report(scene, scene.checks.unanswered.find());
    });
    assert.match(found, /does not answer/);
  });

  it('catch an evacuation that leaves a VM behind without reporting it', () => {
    const found = finding(function* ({ site, op, owner }) {
      const goal = { type: 'evacuate', subject: owner.name } as const;
      const proposed = yield* op.run(owner, { type: 'proposePlan', goal });
      assert.ok(proposed.ok);
      site.journal.record('planEnded', owner, { plan: { ...proposed.value, moves: [] } });
    });
    assert.match(found, /^plans: .* which it leaves behind/);
  });

  it('catch an agent that exits without a cause', () => {
    const error = new DwcpError('ERR_DWCP_CONFIG', 'no');
    const found = finding(({ site, owner }) => {
      site.journal.record('agentExited', owner, { error, hadStarted: true });
    });
    assert.match(found, /^exits: /);
  });
});
