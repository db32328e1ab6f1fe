/**
 * libvirt's domains in the scenario `operations`. Each story passes on the shipped code, and fails
 * with the named checker once a guard is taken out.
 */

import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { libvirtLeftover } from '../../../sim/checkers/operations/domains.ts';
import { storageOf } from '../../../sim/hypervisor/disk/storage.ts';
import { SimConnection } from '../../../sim/hypervisor/libvirt/connection.ts';
import { Keepers } from '../../../sim/hypervisor/libvirt/keepers.ts';
import { dataDirOf, SimRecordFiles } from '../../../sim/hypervisor/record-files.ts';
import { simulate } from '../../../sim/index.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import type { CatalogVm } from '../../../sim/operations/site/catalog.ts';
import type { Site } from '../../../sim/operations/site/site.ts';
import { virshResume, virshStart } from '../../../sim/operations/tasks/virsh.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { SimHost } from '../../../sim/world/world.ts';
import { HostDomains } from '../../../src/actors/vms/domains/domains.ts';
import { Domain } from '../../../src/hypervisors/libvirt/domain.ts';
import { DomainOrphans } from '../../../src/hypervisors/libvirt/orphans.ts';
import { element, formatXml } from '../../../src/protocols/libvirt/xml.ts';
import { AdmitDomainStart } from '../../../src/protocols/vms/domains/admit.ts';
import { DiskStorage } from '../../../src/storage/records.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { withNestedGuests } from '../nested-guests.ts';
import { planted } from '../planted.ts';
import { playStory, untilVmsRun } from './story.ts';

interface Scene {
  readonly site: Site;
  readonly op: Operator;
  readonly vm: CatalogVm;
  readonly owner: SimHost;
  readonly other: SimHost;
}

type Story = (scene: Scene) => Script;

const PASSED = 'story: passed';

/**
 * Plays `story` on a domain with shared RAM. `cache` has no disk whose lock could help, and `db` has a
 * shared one.
 */
function finding(story: Story, domain: 'cache' | 'db' = 'cache'): string {
  const disks = domain === 'db' ? (['sharedDisk'] as const) : [];
  const violation = playStory({ features: ['domains', 'sharedRam', ...disks] }, function* (op) {
    const { site } = op;
    yield* untilVmsRun(op);
    const vm = site.vms.find(({ name }) => name === domain) ?? assert.fail();
    const owner = op.hostOf(vm.name) ?? assert.fail();
    yield* story({ site, op, vm, owner, other: site.world.hostAt(owner.index + 1) });
    yield* op.sleep(6);
    const runs = site.agents.log.vm(vm.name).runner !== null;
    site.world.violate('story', libvirtLeftover(site) ?? (runs ? 'passed' : 'nothing runs'));
  });
  return violation ?? 'the story did not end';
}

/** A migration in which `fault` strikes at the first such call to either libvirtd. */
function migration(call: string, fault: (scene: Scene) => void): Story {
  return function* (scene) {
    const { site, op, vm, owner, other } = scene;
    let hasStruck = false;
    site.journal.on('libvirtCall', (_, made) => {
      if (hasStruck || made.call !== call) return;
      hasStruck = true;
      site.world.schedule(site.world.nowUs, 'fault', 'test', null, () => fault(scene));
    });
    yield* op.run(owner, { type: 'migrate', vm: vm.name, options: { to: other.name } });
    assert.ok(hasStruck, `the migration reached ${call}`);
  };
}

function recordPath({ owner, vm }: Scene): string {
  return `${dataDirOf(owner)}/domains/${vm.name}.json`;
}

/** The source's agent dies in a migration, whose record is damaged. The operator ends the keeper. */
function* losingRecord(scene: Scene): Script {
  const { site, op, owner } = scene;
  yield* migration('perform', () => {
    site.machine(owner).stopAgent(500_000);
    storageOf(owner).records.texts.set(recordPath(scene), '');
  })(scene);
  yield* op.sleep(5);
  site.libvirt?.killKeepers(owner);
}

/** Drops a migration that no job has begun from each record. */
function assumingNothing(write: SimRecordFiles['write']): SimRecordFiles['write'] {
  return function (this: SimRecordFiles, path, text) {
    const isAssumed = path.includes('/domains/') && !text.includes('"keeper"');
    write.call(
      this,
      path,
      isAssumed ? JSON.stringify({ ...JSON.parse(text), outgoing: undefined }) : text,
    );
  };
}

function proves<T extends object, K extends keyof T>(
  story: Story,
  expected: RegExp,
  [owner, method, make]: readonly [T, K, (original: T[K]) => T[K]],
): void {
  assert.equal(finding(story), PASSED);
  planted(owner, method, make, () => assert.match(finding(story), expected));
}

describe('a libvirt domain in the operations scenario', () => {
  it('cannot be started a second time by virsh, because the libvirt hook refuses', () => {
    const story: Story = function* ({ site, op, vm, other }) {
      virshStart(site, vm, other);
      yield* op.sleep(1);
    };
    const admit = AdmitDomainStart.prototype as unknown as {
      advance(): unknown;
      succeed(): unknown;
    };
    proves(story, /^host\/owner-first: /, [admit, 'advance', () => admit.succeed]);
  });

  it('is frozen before its commit, so that virsh cannot resume it after a restart of libvirtd', () => {
    const story = migration('finish', ({ site, owner }) => {
      const { daemon } = site.libvirt?.on(owner) ?? assert.fail();
      daemon.kill();
      daemon.restart();
      virshResume(site, owner);
    });
    const skip: Domain['freeze'] = function (this: Domain, done) {
      this.host.later(() => done(succeeded(undefined)));
    };
    proves(story, /^frozen-first: /, [Domain.prototype, 'freeze', () => skip]);
  });

  it('does not hang libvirtd when its agent dies in a migration, because a helper process keeps the connection open', () => {
    const story = migration('finish', ({ site, owner }) => site.machine(owner).stopAgent(500_000));
    const holdsNothing = (start: Keepers['start']): Keepers['start'] =>
      function (this: Keepers, client, label) {
        return start.call(this, { ...client, holders: new Set<number | 'agent'>() }, label);
      };
    proves(story, /^libvirtd-answers: /, [Keepers.prototype, 'start', holdsNothing]);
  });

  it('is cleaned up at its destination, once a record that was unreadable at a restart can be read', () => {
    const story: Story = function* (scene) {
      const { site, op, vm, other } = scene;
      const { failing } = storageOf(other).records;
      yield* migration('prepare answered', () => {
        site.machine(other).stopAgent(500_000);
        failing.add(`${dataDirOf(other)}/domains/${vm.name}.json`);
      })(scene);
      yield* op.sleep(5);
      failing.clear();
      yield* op.sleep(5);
    };
    proves(story, /a keeper lives/, [DomainOrphans.prototype, 'review', () => () => {}]);
  });

  it('leaves no connection-keeper process behind when its next incoming migration replaces a corrupt record', () => {
    const story: Story = function* (scene) {
      const { site, op, vm, owner, other } = scene;
      const { keepers, daemon } = site.libvirt?.on(other) ?? assert.fail();
      yield* migration('prepare answered', () => {
        site.machine(other).stopAgent(500_000);
        storageOf(other).records.texts.set(`${dataDirOf(other)}/domains/${vm.name}.json`, '');
      })(scene);
      yield* op.sleep(5);
      daemon.domain(vm.name)?.qemu?.kill();
      yield* op.sleep(1);
      assert.equal(keepers.clientsByPid.size, 1);
      yield* op.run(owner, { type: 'migrate', vm: vm.name, options: { to: other.name } });
      yield* op.sleep(1);
      assert.equal(op.hostOf(vm.name), other);
    };
    proves(story, /a keeper lives/, [Keepers.prototype, 'find', () => () => []]);
  });

  it("delays its host's shutdown, although the agent died before it saw the domain start", () => {
    const story: Story = function* ({ site, op, vm, owner }) {
      yield* op.run(owner, { type: 'stop', vm: vm.name, force: true });
      site.journal.on('copyStarted', (host) => {
        host.after(0, 'fault', () => site.machine(host).stopAgent(500_000));
      });
      yield* op.run(owner, { type: 'start', vm: vm.name, host: owner.name });
      while (site.agents.node(owner) === null) yield* op.sleep(0.01);
      for (let asked = 0; asked < 8; asked += 1) {
        yield* op.run(owner, { type: 'prepareShutdown', isPowerOff: false });
        yield* op.sleep(0.25);
      }
      site.world.violate('story', 'passed');
    };
    proves(story, /^shutdowns: .* still runs/, [
      HostDomains.prototype,
      'unlistedRunningDomains',
      () => () => [],
    ]);
  });

  it('has its snapshots wherever it runs, after either agent died in a migration', () => {
    const xml = formatXml(element('domainsnapshot', {}, [element('name', {}, 'monday')]));
    const snapshots = [{ kind: 'snapshot', name: 'monday', xml, isCurrent: true }] as const;
    const dying = (victim: 'owner' | 'other', call: string): Story =>
      function* (scene) {
        const { site, op, vm } = scene;
        const domain = () =>
          site.libvirt?.on(op.hostOf(vm.name) ?? assert.fail()).daemon.domain(vm.name) ??
          assert.fail();
        domain().snapshots = snapshots;
        yield* migration(call, () => site.machine(scene[victim]).stopAgent(500_000))(scene);
        yield* op.sleep(10);
        assert.deepEqual(domain().snapshots, snapshots, `${victim} died at ${call}`);
      };
    assert.equal(finding(dying('owner', 'begin')), PASSED);
    assert.equal(finding(dying('owner', 'perform')), PASSED);
    assert.equal(finding(dying('other', 'finish')), PASSED);
  });

  it('has x-ignore-shared off again after its agent died in a migration', () => {
    const story = migration('perform', ({ site, owner }) => site.machine(owner).stopAgent(500_000));
    const leavesOn = (qmp: SimConnection['qmp']): SimConnection['qmp'] =>
      function (this: SimConnection, id, command, args, done) {
        const turnsOff = JSON.stringify(args).includes('"x-ignore-shared","state":false');
        qmp.call(this, id, command, turnsOff ? { capabilities: [] } : args, done);
      };
    proves(story, /x-ignore-shared on/, [SimConnection.prototype, 'qmp', leavesOn]);
  });

  it('has x-ignore-shared off again although its record of the migration was lost', () => {
    const story: Story = function* (scene) {
      yield* losingRecord(scene);
      storageOf(scene.owner).records.remove(recordPath(scene));
      yield* scene.op.sleep(10);
    };
    proves(story, /x-ignore-shared on/, [SimRecordFiles.prototype, 'write', assumingNothing]);
  });

  it("migrates on a disk that is declared shared but cannot be proven so, even after the agent's record was lost", () => {
    const story: Story = function* (scene) {
      const { site, op, vm, owner, other } = scene;
      // Otherwise the hosts would prove that they share it, and need no declaration.
      (storageOf(owner).find('/shared/db.raw') ?? assert.fail()).kind = 'nameless';
      site.machine(owner).stopAgent(500_000);
      storageOf(owner).records.remove(recordPath(scene));
      yield* op.sleep(10);
      const options = { to: other.name };
      const migrated = yield* op.run(owner, { type: 'migrate', vm: vm.name, options });
      if (!migrated.ok) site.world.violate('story', migrated.error.message);
    };
    assert.equal(finding(story, 'db'), PASSED);
    const skipping = (perform: HostDomains['perform']): HostDomains['perform'] =>
      function (this: HostDomains, vm, action, answer) {
        if (action.type === 'recordSharedDisks') answer(succeeded({ type: 'done' }));
        else perform.call(this, vm, action, answer);
      };
    planted(HostDomains.prototype, 'perform', skipping, () =>
      assert.match(finding(story, 'db'), /not declared shared/),
    );
  });

  for (const isDeleted of [false, true]) {
    it(`has x-ignore-shared turned off when it is adopted again with a ${isDeleted ? 'deleted' : 'damaged'} record`, () => {
      const story: Story = function* (scene) {
        const { op, vm, owner } = scene;
        // Without the agent's own record of the VM, only an adoption finds the domain.
        new DiskStorage(owner.disk).remove(`guest/${vm.name}`, () => {});
        yield* op.sleep(0.5);
        yield* losingRecord(scene);
        if (isDeleted) storageOf(owner).records.remove(recordPath(scene));
        const adopted = yield* op.run(owner, { type: 'adoptDomain', options: { name: vm.name } });
        assert.ok(adopted.ok, adopted.ok ? '' : adopted.error.message);
        yield* op.sleep(5);
      };
      proves(story, /x-ignore-shared on/, [SimRecordFiles.prototype, 'write', assumingNothing]);
    });
  }

  it('has its failed migration rolled back even if its record file was deleted while the agent was running', () => {
    const story = migration('perform', (scene) => {
      storageOf(scene.owner).records.remove(recordPath(scene));
      scene.site.libvirt?.on(scene.other).daemon.domain(scene.vm.name)?.qemu?.kill();
    });
    assert.equal(finding(story), PASSED);
  });

  it('is undefined at the source after a migration, even by a restarted agent, but not after a stop', () => {
    const definedAt = ({ site, vm }: Scene, host: SimHost): boolean =>
      Boolean(site.libvirt?.on(host).daemon.domain(vm.name)?.definition);
    const story: Story = function* (scene) {
      const { site, op, vm, owner, other } = scene;
      yield* migration('finish', () => site.machine(owner).stopAgent(500_000))(scene);
      while (site.libvirt?.on(owner).daemon.domain(vm.name)?.qemu) yield* op.sleep(0.01);
      // The periodic look would undefine it too, but later.
      yield* op.sleep(0.1);
      if (definedAt(scene, owner)) site.world.violate('story', 'the source is still defined');
      yield* op.sleep(5);
      yield* op.run(other, { type: 'stop', vm: vm.name, force: true });
      site.world.violate('story', definedAt(scene, other) ? 'passed' : 'undefined by a stop');
    };
    proves(story, /still defined/, [Domain.prototype, 'isFrozen', () => () => false]);
  });

  it("stays on its source if it starts a nested guest, and a second attempt migrates it by QEMU's stream", () => {
    const story: Story = function* ({ op, vm, owner, other }) {
      for (const expected of [owner, other]) {
        yield* op.run(owner, { type: 'migrate', vm: vm.name, options: { to: other.name } });
        yield* op.sleep(1);
        assert.equal(op.hostOf(vm.name)?.name, expected.name);
      }
    };
    withNestedGuests('reported', () => assert.equal(finding(story), PASSED));
    withNestedGuests('hidden', () => assert.match(finding(story), /^last-write: /));
  });

  it('causes no violation with all libvirt faults enabled, on both data paths', () => {
    const common = ['domains', 'migrations', 'sabotage', 'fencing', 'sharedDisk'] as const;
    for (const [seed, feature, path] of [
      [1, 'localDisk', 'its stream'],
      [2, 'sharedRam', 'the direct path'],
    ] as const) {
      const scenario = operationsScenario({ features: [...common, feature] });
      const { violation, sometimes } = simulate(scenario, { seed, hosts: 3 });
      assert.equal(violation, null, `seed ${seed}`);
      assert.ok((sometimes[`a domain migrated by ${path}`] ?? 0) > 0, `seed ${seed} migrates`);
    }
  });
});
