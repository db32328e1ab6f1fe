/** Random virsh changes between migrations, starts and failovers, compared with a single libvirt. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { SimDomain } from '../../../sim/hypervisor/libvirt/domain.ts';
import type { SimLibvirtd } from '../../../sim/hypervisor/libvirt/libvirtd.ts';
import type { SimHost } from '../../../sim/index.ts';
import type { Command } from '../../../sim/operations/operator/commands.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import type { Snapshot } from '../../../src/ports/libvirt/daemon.ts';
import { NO_RULES } from '../../../src/ports/placement.ts';
import { find, formatXml, parseXml } from '../../../src/protocols/libvirt/xml.ts';
import { isDeletedDomain } from '../../../src/protocols/vms/domains/mirror.ts';
import { seed } from '../../util/seed.ts';
import { playStory, untilVmsRun } from './story.ts';

type DomainState = Pick<SimDomain, 'definition' | 'autostart' | 'snapshots'>;

const vm = 'db';
const STEP_COUNT = 10;
/** Long enough for the home's next look at the domain. */
const MIRROR_SEC = 2.5;

const canonical = (xml: string): string => formatXml(parseXml(xml));

class Story {
  readonly op: Operator;
  readonly done: string[] = [];
  home: SimHost;
  /** What a single libvirt would have. */
  expected: DomainState;

  constructor(op: Operator) {
    this.op = op;
    this.home = op.hostOf(vm) ?? assert.fail('the VM runs');
    const { definition, autostart, snapshots } = this.domain;
    this.expected = { definition, autostart, snapshots };
  }

  get libvirt(): SimLibvirtd {
    return this.op.site.libvirt?.on(this.home).daemon ?? assert.fail();
  }

  get domain(): SimDomain {
    return this.libvirt.domain(vm) ?? assert.fail(`no domain after: ${this.done}`);
  }

  get knowledge() {
    return this.op.site.agents.node(this.otherHost())?.vms.knowledge ?? assert.fail();
  }

  get xml(): string {
    return this.expected.definition ?? assert.fail();
  }

  get isRunning(): boolean {
    return this.op.site.copies.of(vm).length > 0;
  }

  otherHost(): SimHost {
    return this.op.site.world.hostAt(this.home.index + 1 + this.op.random.below(2));
  }

  virsh(change: Partial<DomainState>): void {
    Object.assign(this.domain, change);
    Object.assign(this.expected, change);
  }

  *dwcp(command: Command): Script {
    assert.equal(errorTextOf(yield* this.op.run(this.home, command)), '', `${this.done}`);
  }

  *stop(): Script {
    if (this.isRunning) yield* this.dwcp({ type: 'stop', vm, force: true });
  }

  *start(host?: SimHost): Script {
    yield* this.dwcp({ type: 'start', vm, ...(host && { host: host.name }) });
    this.home = host ?? this.home;
    assert.equal(this.op.hostOf(vm), this.home, `${this.done}`);
  }

  *reboot(downSec: number): Script {
    this.op.site.machine(this.home).powerOff(downSec * SECOND_US, true);
    yield* this.op.sleep(downSec + 15);
  }

  addSnapshot(kind: Snapshot['kind']): void {
    const name = `s${this.done.length}`;
    const domain = kind === 'snapshot' ? this.xml : '';
    const xml = canonical(`<domain${kind}><name>${name}</name>${domain}</domain${kind}>`);
    this.virsh({ snapshots: [...this.expected.snapshots, { kind, name, xml, isCurrent: false }] });
    if (kind === 'snapshot') this.makeCurrent(name);
  }

  makeCurrent(name: string): void {
    const { snapshots } = this.expected;
    this.virsh({
      snapshots: snapshots.map((each) => ({ ...each, isCurrent: each.name === name })),
    });
  }

  check(): void {
    const comparable = ({ definition, autostart, snapshots }: DomainState) => ({
      definition: canonical(definition ?? '<none/>'),
      autostart,
      snapshots: [...snapshots].sort((a, b) => a.name.localeCompare(b.name)),
    });
    assert.deepEqual(comparable(this.domain), comparable(this.expected), `after: ${this.done}`);
    assert.equal(this.knowledge.hasAutostart(vm), this.expected.autostart, `after: ${this.done}`);
    assert.ok(!isDeletedDomain(vm, this.knowledge));
  }
}

const CHANGES: Readonly<Record<string, (story: Story) => void>> = {
  define: (story) =>
    story.virsh({ definition: story.xml.replace(/\d+<.vcpu>/, `${story.done.length}</vcpu>`) }),
  attach: (story) =>
    story.virsh({
      definition: story.xml.replace('</devices>', "<input type='tablet'/></devices>"),
    }),
  autostart: (story) => story.virsh({ autostart: !story.expected.autostart }),
  snapshot: (story) => story.addSnapshot('snapshot'),
  checkpoint: (story) => story.addSnapshot('checkpoint'),
  deleteSnapshot: (story) => story.virsh({ snapshots: story.expected.snapshots.slice(1) }),
  revert(story) {
    const snapshot = story.op.pick(story.expected.snapshots);
    const domain = snapshot && find(parseXml(snapshot.xml), 'domain');
    if (!snapshot || !domain) return;
    story.virsh({ definition: formatXml(domain) });
    story.makeCurrent(snapshot.name);
  },
};

const MOVES: Readonly<Record<string, (story: Story) => Script>> = {
  *migrate(story) {
    const to = story.otherHost();
    yield* story.dwcp({ type: 'migrate', vm, options: { to: to.name } });
    story.home = to;
  },
  *restart(story) {
    yield* story.stop();
    yield* story.start();
  },
  *startElsewhere(story) {
    yield* story.stop();
    yield* story.start(story.otherHost());
  },
  *failOver(story) {
    const { op, libvirt } = story;
    const broken = op.pick(story.expected.snapshots.filter(({ kind }) => kind === 'checkpoint'));
    for (const host of op.site.world.hosts)
      (op.site.libvirt?.on(host).daemon ?? libvirt).isBitmapIntact = (name) =>
        name !== broken?.name;
    yield* op.sleep(MIRROR_SEC);
    yield* story.reboot(25);
    story.home = op.hostOf(vm) ?? assert.fail(`no failover after: ${story.done}`);
    story.expected.snapshots = story.expected.snapshots.filter((each) => each !== broken);
    assert.equal(libvirt.domain(vm), null);
  },
  /** The simulated site boots only the names that it knows, so the domain gets its name back. */
  *rename(story) {
    yield* story.stop();
    for (const [from, to] of [
      [vm, 'sql'],
      ['sql', vm],
    ] as const) {
      story.libvirt.rename(story.libvirt.domain(from) ?? assert.fail(), to);
      yield* story.op.sleep(MIRROR_SEC * 2);
      const { isDefined, rules } = story.knowledge;
      assert.deepEqual([isDefined(from), isDefined(to)], [false, true], `${story.done}`);
      assert.deepEqual([rules().get(from), rules().get(to)?.priority], [undefined, 'urgent']);
    }
    yield* story.start(story.otherHost());
  },
  *undefine(story) {
    const { op } = story;
    yield* op.sleep(MIRROR_SEC);
    story.domain.undefine();
    for (const copy of op.site.copies.of(vm)) op.site.copies.kill(copy);
    yield* op.sleep(0.1);
    yield* story.reboot(2);
    assert.ok(!story.isRunning && isDeletedDomain(vm, story.knowledge), `${story.done}`);
    if (op.chance(50)) {
      story.libvirt.define(story.xml);
      Object.assign(story.expected, { autostart: false, snapshots: [] });
    }
    yield* story.start();
  },
};

it('a domain equals that of a single libvirt, whatever virsh changes between its moves', () => {
  const features = ['domains', 'sharedDisk', 'fencing'] as const;
  const result = playStory({ features, seed, durationSec: 1_000 }, function* (op) {
    yield* untilVmsRun(op);
    const story = new Story(op);
    yield* story.dwcp({ type: 'setRules', vm, rules: { ...NO_RULES, priority: 'urgent' } });
    const moves = Object.entries(MOVES);
    for (let step = 0; step < STEP_COUNT; step++) {
      for (const [name, change] of Object.entries(CHANGES).filter(() => op.chance(35))) {
        story.done.push(name);
        change(story);
      }
      const [name, move] = moves[step] ?? op.pick(moves) ?? assert.fail();
      story.done.push(name);
      yield* move(story);
      yield* op.sleep(MIRROR_SEC);
      story.check();
    }
    op.site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
});
