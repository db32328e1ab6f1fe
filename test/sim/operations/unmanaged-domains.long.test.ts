/** Domains that appear in libvirt, or stay behind there, while the cluster runs. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { domainXml } from '../../../sim/hypervisor/libvirt/definition.ts';
import type { SimLibvirtd } from '../../../sim/hypervisor/libvirt/libvirtd.ts';
import type { SimHost } from '../../../sim/index.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { seed } from '../../util/seed.ts';
import { playStory, untilVmsRun } from './story.ts';

const uuidOf = (serial: number): string => `11111111-0000-4000-8000-00000000000${serial}`;
const xmlOf = (name: string, serial: number): string =>
  domainXml({ name, uuid: uuidOf(serial), pageCount: 24 });

class Scene {
  readonly op: Operator;

  constructor(op: Operator) {
    this.op = op;
  }

  host(index: number): SimHost {
    return this.op.site.world.hostAt(index);
  }

  libvirt(host: SimHost): SimLibvirtd {
    return this.op.site.libvirt?.on(host).daemon ?? assert.fail();
  }

  get vms() {
    return this.op.site.agents.node(this.host(0))?.vms ?? assert.fail();
  }

  /** As the first host lists them. */
  get unmanaged(): string {
    const domains = this.vms.unmanagedDomains.list();
    return domains.map(({ name, host, reason }) => `${name} on ${host}: ${reason}`).join('\n');
  }
}

function play(story: (scene: Scene) => Script): void {
  const features = ['domains', 'sharedDisk', 'automaticAdoption'] as const;
  const result = playStory({ features, seed, durationSec: 120 }, function* (op) {
    yield* untilVmsRun(op);
    yield* story(new Scene(op));
    op.site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
}

it('a new domain is listed on other hosts, and adopted once the setting is on and all hosts are up', () => {
  play(function* (scene) {
    const { op } = scene;
    const setAdopt = (value: boolean) =>
      op.run(scene.host(0), { type: 'set', key: 'libvirt.adopt', value });
    yield* setAdopt(false);
    scene.libvirt(scene.host(1)).define(xmlOf('Mail 01', 1));
    yield* op.sleep(6);
    assert.match(scene.unmanaged, /^Mail 01 on .*config set libvirt.adopt true$/);
    op.site.machine(scene.host(2)).powerOff(25 * SECOND_US, true);
    yield* setAdopt(true);
    yield* op.sleep(20);
    assert.match(scene.unmanaged, new RegExp(`adoption waits for ${scene.host(2).name}`));
    yield* op.sleep(20);
    assert.equal(scene.unmanaged, '');
    assert.deepEqual(scene.vms.knowledge.domains.get('Mail 01')?.spec.sharedDisks, ['/shared']);
  });
});

it('of two domains with one name neither is adopted, until one is renamed', () => {
  play(function* (scene) {
    for (const index of [0, 1]) scene.libvirt(scene.host(index)).define(xmlOf('twin', index));
    yield* scene.op.sleep(10);
    assert.equal(scene.unmanaged.match(/has another domain of this name/g)?.length, 2);
    const libvirt = scene.libvirt(scene.host(1));
    (libvirt.domain('twin') ?? assert.fail()).definition = null;
    libvirt.define(xmlOf('other', 1));
    yield* scene.op.sleep(10);
    assert.equal(scene.unmanaged, '');
    assert.equal(scene.vms.knowledge.domains.vmOfUuid(uuidOf(0)), 'twin');
    assert.equal(scene.vms.knowledge.domains.vmOfUuid(uuidOf(1)), 'other');
  });
});

it('a released domain stays unmanaged, also after a restart of its agent', () => {
  play(function* (scene) {
    const { op } = scene;
    const host = scene.host(1);
    scene.libvirt(host).define(xmlOf('mail', 1));
    yield* op.sleep(6);
    assert.ok((yield* op.run(host, { type: 'release', vm: 'mail' })).ok);
    op.site.machine(host).stopAgent(SECOND_US);
    yield* op.sleep(15);
    assert.match(scene.unmanaged, /^mail on .*it was released/);
    assert.equal(scene.vms.knowledge.isDefined('mail'), false);
  });
});

it('after a rename the VM has the new name, and a definition with the old one is removed', () => {
  play(function* (scene) {
    const { op } = scene;
    const [home, other] = [scene.libvirt(scene.host(0)), scene.libvirt(scene.host(1))];
    home.define(xmlOf('late', 1));
    yield* op.sleep(6);
    home.rename(home.domain('late') ?? assert.fail(), 'wiki');
    yield* op.sleep(6);
    assert.equal(scene.unmanaged, '');
    assert.equal(scene.vms.knowledge.domains.vmOfUuid(uuidOf(1)), 'wiki');
    other.define(xmlOf('late', 1));
    yield* op.sleep(4);
    assert.equal(other.domain('late'), null);
    assert.deepEqual(
      [...(op.site.libvirt?.on(scene.host(1)).keptDefinitions ?? [])],
      [xmlOf('late', 1)],
    );
    assert.notEqual(home.domain('wiki'), null);
  });
});

it('a new domain takes the name of a deleted one, whose XML is kept', () => {
  play(function* (scene) {
    const { op } = scene;
    const libvirt = op.site.libvirt?.on(scene.host(1)) ?? assert.fail();
    libvirt.daemon.define(xmlOf('shop', 1));
    yield* op.sleep(6);
    libvirt.daemon.domain('shop')?.undefine();
    libvirt.daemon.define(xmlOf('shop', 2));
    yield* op.sleep(8);
    assert.equal(scene.vms.knowledge.domains.get('shop')?.spec.uuid, uuidOf(2));
    assert.deepEqual([...libvirt.keptDefinitions], [xmlOf('shop', 1)]);
  });
});

it('managed domains follow storage.shared, and keep what was declared for them alone', () => {
  play(function* (scene) {
    const { op } = scene;
    const host = op.hostOf('db') ?? assert.fail();
    const sharedDisksAfter = function* (value: string | null): Script<unknown> {
      yield* op.run(host, { type: 'set', key: 'storage.shared', value });
      yield* op.sleep(3);
      return scene.vms.knowledge.domains.get('db')?.spec.sharedDisks;
    };
    yield* op.run(host, { type: 'adoptDomain', options: { name: 'db', sharedDisks: ['/shared'] } });
    assert.deepEqual(yield* sharedDisksAfter('/shared,/nfs'), ['/shared', '/nfs']);
    assert.deepEqual(yield* sharedDisksAfter(null), ['/shared']);
  });
});

it('under random outages every new domain ends up adopted and on one host, except the released ones', () => {
  play(function* (scene) {
    const { op } = scene;
    const { hosts } = op.site.world;
    const hostsWith = (name: string) => hosts.filter((host) => scene.libvirt(host).domain(name));
    const names = Array.from({ length: 8 }, (_, serial) => `new${serial}`);
    const outcomes = new Map<string, boolean>();
    for (const [serial, name] of names.entries()) {
      for (let copies = op.chance(30) ? 2 : 1; copies > 0; copies--)
        scene.libvirt(op.pick(hosts) ?? assert.fail()).define(xmlOf(name, serial));
      yield* op.sleep(1, 4.2);
      const victim = op.pick(hosts) ?? assert.fail();
      if (op.chance(30)) op.site.machine(victim).stopAgent(op.drawUs(0, 2));
      if (op.chance(25)) op.site.libvirt?.killDaemon(victim, op.drawUs(0, 2));
      const vm = op.pick(names.slice(0, serial).filter((each) => !outcomes.has(each)));
      const at = op.agents.find((host) => vm && hostsWith(vm).includes(host));
      if (vm && at && op.chance(50))
        outcomes.set(vm, (yield* op.run(at, { type: 'release', vm })).ok);
    }
    yield* op.sleep(15);
    for (const name of names) {
      assert.notEqual(hostsWith(name).length, 0, `${name} is not lost`);
      // A release that failed may have taken effect.
      if (outcomes.get(name) === false) continue;
      assert.equal(scene.vms.knowledge.isDefined(name), !outcomes.has(name), scene.unmanaged);
      if (!outcomes.has(name)) assert.equal(hostsWith(name).length, 1, name);
    }
  });
});
