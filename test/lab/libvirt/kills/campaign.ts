/**
 * Migrates domains between two libvirt hosts under faults. A third host only votes. After each fault,
 * one copy runs and none ran twice, no block is bad, libvirtd answers, and no image changed its owner.
 */
import assert from 'node:assert/strict';
import { statSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { type DomainPlan, imageOf } from '../../../../bench/libvirt/cluster/domains.ts';
import { QEMU_UID } from '../../../../bench/libvirt/cluster/host.ts';
import { type LibvirtCluster, withLibvirtCluster } from '../../../../bench/libvirt/cluster/lab.ts';
import { mountedPath } from '../../../../bench/libvirt/cluster/software.ts';
import type { MigrationReceipt } from '../../../../src/api.ts';
import { armFailPoint, isArmed } from '../../../integration/faults/fail-point.ts';
import { isFrozen } from '../../../integration/faults/processes.ts';
import { hasEnded } from '../../../util/cluster.ts';
import { assertNoDifference } from '../../../util/no-difference.ts';
import { until } from '../../../util/until.ts';
import { describeFault, type Fault, type Side } from './faults.ts';

const HOSTS = ['a', 'b'] as const;
const BLOCKS = 8;
const SMALL = { fillPercent: 10, dirtyBytesPerSec: 1 } as const;
const DISK = { sizeBytes: 2 ** 21, workBytes: BLOCKS * 4096 } as const;
export const DOMAINS: readonly [DomainPlan, DomainPlan, ...DomainPlan[]] = [
  { ...SMALL, name: 'stream-local', disk: { ...DISK, on: 'local', format: 'qcow2' } },
  { ...SMALL, name: 'direct-local', sharedRam: 'file', disk: { ...DISK, on: 'local' } },
  { ...SMALL, name: 'stream-shared', disk: { ...DISK, on: 'shared' } },
  {
    ...SMALL,
    name: 'direct-shared',
    sharedRam: 'file',
    disk: { ...DISK, on: 'shared' },
  },
];

const PATIENTLY = { everyMs: 50, withinMs: Number(process.env['DWCP_KILLS_WITHIN_MS'] ?? 120_000) };

const FAIL_POINT = '/run/fail-point';
const FAULTY_AGENT = new URL('../../../integration/faults/faulty-agent.js', import.meta.url);
const FAULTY_SERVICE = `[Service]
ExecStart=
ExecStart=node ${mountedPath(fileURLToPath(FAULTY_AGENT))} agent --config /etc/dwcp/agent.yaml
Environment=DWCP_FAIL_POINT=${FAIL_POINT}
Restart=no
`;

export function withCampaign<T>(work: (campaign: Campaign) => Promise<T>): Promise<T> {
  return withLibvirtCluster({ dwcp: 'checkout' }, async (lab) => {
    // The faulty agent cannot issue certificates, so the real one has formed the cluster.
    for (const host of lab.hosts) {
      host.write('/etc/systemd/system/dwcp.service.d/faulty.conf', FAULTY_SERVICE);
      await host.run('systemctl', 'daemon-reload');
    }
    await lab.configure({ identity: { renew: false } });
    return await work(new Campaign(lab));
  });
}

export type Result = 'moved' | 'stayed' | 'claimed';

export class Campaign {
  readonly lab: LibvirtCluster;
  readonly #homes = new Map<string, string>();

  constructor(lab: LibvirtCluster) {
    this.lab = lab;
  }

  async adopt(plan: DomainPlan): Promise<void> {
    const { lab } = this;
    await lab.launch('a', plan);
    const sharedDisks = plan.disk?.on === 'shared' ? [imageOf(plan)] : [];
    await lab.client('a').adoptDomain({ name: plan.name, sharedDisks });
    this.#homes.set(plan.name, 'a');
  }

  /** Rejects if a check fails. Resolves with what became of the VM, and a line that tells the story. */
  async strike(plan: DomainPlan, fault: Fault): Promise<{ result: Result; story: string }> {
    if (!this.#homes.has(plan.name)) await this.#warmUp(plan);
    const { lab } = this;
    const { victim, step, delayMs } = fault;
    const sides = this.#sides(plan);
    const failPointHost = sides[fault.failPointSide];
    const path = lab.host(failPointHost).file(FAIL_POINT);
    const host = victim === 'link' ? null : lab.host(sides[victim.side]);
    const part = victim === 'link' ? null : victim.part;
    const killsItself = part === 'agent' && host?.name === failPointHost;
    const action = host === null ? 'cutLink' : killsItself ? 'kill' : 'stop';
    const agent = lab.host(failPointHost).pids(/faulty-agent/)[0] ?? assert.fail('no agent runs');
    armFailPoint(path, { step, action, skip: 0, delayMs });
    const migration = this.#migrate(plan).catch((error: Error) => error);
    try {
      const isReached = (): boolean => !isArmed(path) && (action !== 'stop' || isFrozen(agent));
      await until(isReached, step, {
        ...PATIENTLY,
        everyMs: 5,
        seen: () => migration.then(describeEnding),
      });
      if (part === 'agent') await lab.killAgent(host?.name ?? '');
      if (part === 'libvirtd') await host?.killDaemon();
      if (part === 'keeper') await host?.killKeepers();
    } finally {
      if (action === 'stop') process.kill(agent, 'SIGCONT');
    }
    if (part === 'libvirtd') await host?.startDaemon();
    await this.#checkDaemons();
    if (part === 'agent') await lab.startAgent(host?.name ?? '');
    // libvirtd kills a waiting QEMU when it restarts. After the commit, only an operator can help.
    const mayClaim = part === 'libvirtd' && host?.name === sides.destination;
    const result = await this.#settle(plan, mayClaim);
    const ending = await migration;
    assertNoDifference(ending);
    if (!(ending instanceof Error)) assert.equal(result, 'moved');
    return {
      result,
      story: `${plan.name}, ${describeFault(fault)}: ${result} (${describeEnding(ending)})`,
    };
  }

  /** An agent reports the steps of a VM only once it has received it. */
  async #warmUp(plan: DomainPlan): Promise<void> {
    await this.adopt(plan);
    const { memory, verified } = await this.#migrate(plan);
    assert.deepEqual([memory, verified], [plan.sharedRam ? 'direct' : 'stream', true]);
    assert.equal(await this.#settle(plan, false), 'moved');
  }

  #sides({ name }: DomainPlan): Record<Side, string> {
    const source = this.#homes.get(name) ?? assert.fail(`${name} is not adopted`);
    return { source, destination: source === 'a' ? 'b' : 'a' };
  }

  #migrate(plan: DomainPlan): Promise<MigrationReceipt> {
    const { source, destination: to } = this.#sides(plan);
    return this.lab
      .client(source)
      .migrate(
        plan.name,
        { to, disks: 'auto', maxDowntimeMs: 5_000, sharedRam: plan.sharedRam !== undefined },
        () => {},
      );
  }

  async #settle(plan: DomainPlan, mayClaim: boolean): Promise<Result> {
    const { lab } = this;
    const { name } = plan;
    const { source } = this.#sides(plan);
    let isClaimed = false;
    const findHome = async (): Promise<string | null> => {
      const [host, ...others] = HOSTS.filter((each) => lab.host(each).qemuPid(name) !== null);
      assert.ok(host !== undefined, `${name} is lost`);
      if (others.length > 0) return null;
      if (mayClaim && host === source && isFrozen(lab.host(host).qemuPid(name) ?? 0)) {
        const claiming = lab.client(source).claim(name, { resumeCopy: true });
        isClaimed ||= await claiming.then(({ resumed }) => resumed).catch(() => false);
      }
      return (await this.#isCalm(name, host).catch(() => false)) ? host : null;
    };
    const home = await until(
      findHome,
      `one QEMU of ${name} is left, and its host owns it`,
      PATIENTLY,
    );
    this.#homes.set(name, home);
    await this.#check(plan, home);
    if (home !== source) return 'moved';
    return isClaimed ? 'claimed' : 'stayed';
  }

  async #isCalm(name: string, home: string): Promise<boolean> {
    for (const host of HOSTS) {
      const client = this.lab.client(host);
      const [{ owners, peers, group }, migrations] = await Promise.all([
        client.status(),
        client.migrations(),
      ]);
      const entry = owners.find(({ vm }) => vm === name);
      const isLinked =
        group.leader !== null && peers.every(({ connected, streams }) => connected && streams > 0);
      if (
        !isLinked ||
        entry?.owner !== home ||
        entry.movingTo !== null ||
        !migrations.every(hasEnded)
      )
        return false;
    }
    return true;
  }

  async #check(plan: DomainPlan, home: string): Promise<void> {
    const { lab } = this;
    const { name } = plan;
    await lab.countsOn(home, name, 2 * BLOCKS);
    assert.deepEqual(lab.repeatedTicks(name), [], 'two copies ran');
    for (const host of HOSTS.map((each) => lab.host(each))) {
      const isTidy = async (): Promise<boolean> => {
        const defined = (await host.virsh('list', '--all', '--persistent', '--name')).split('\n');
        return (
          defined.includes(name) === (host.name === home) && host.pids(/^dwcp-keeper /).length === 0
        );
      };
      await until(
        isTidy,
        `${name} is defined only on ${home}, and ${host.name} has no keeper`,
        PATIENTLY,
      );
    }
    const { uid } = statSync(lab.host(home).file(imageOf(plan)));
    assert.equal(uid, QEMU_UID, 'the image changed its owner');
  }

  /** Runs while a killed agent is still dead, which is when a frozen QEMU could hang libvirtd. */
  async #checkDaemons(): Promise<void> {
    const list = [
      'timeout',
      `${PATIENTLY.withinMs / 1000}`,
      'virsh',
      '-c',
      'qemu:///system',
      'version',
    ];
    for (const host of HOSTS)
      await this.lab
        .host(host)
        .run(...list)
        .catch(() => assert.fail(`libvirtd hangs on ${host}`));
  }
}

function describeEnding(ending: MigrationReceipt | Error): string {
  return ending instanceof Error
    ? ending.message.slice(0, 140)
    : `${ending.memory}, verified ${ending.verified}`;
}
