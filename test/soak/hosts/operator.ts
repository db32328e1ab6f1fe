/** What an administrator does by the docs, and waits for. It never cleans up for dwcp. */
import type { LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import type { GuestStatus } from '../../../src/api/status.ts';
import { hasEnded } from '../../util/cluster.ts';
import { differenceOfEnding } from '../../util/no-difference.ts';
import { anyError, until, WaitTimeout } from '../../util/until.ts';
import { leaseProblems, ownerProblems, qemuProblems } from './checks.ts';
import type { Guests } from './guests.ts';
import { HOSTS } from './schedule.ts';
import type { Criterion, Verdict } from './verdict.ts';
import { isProtected, qemuPattern, VMS, type Vm } from './vms.ts';

export const WITHIN_MS = 300_000;
/** A guest counts this far in half a second. */
const TICKS_OF_PROGRESS = 25;
const CLAIM_AFTER_MS = 20_000;
const LEASE_WITHIN_MS = 60_000;

export function isFrozen({ state }: GuestStatus): boolean {
  return state === 'fenced' || state === 'outcomeUnknown';
}

export class Operator {
  /** How often each thing has happened. */
  readonly counts: Map<string, number> = new Map();
  readonly #lab: LibvirtCluster;
  readonly #guests: Guests;
  readonly #verdict: Verdict;
  readonly #migrationMs = new Map<Vm, number>();

  constructor(lab: LibvirtCluster, guests: Guests, verdict: Verdict) {
    this.#lab = lab;
    this.#guests = guests;
    this.#verdict = verdict;
  }

  count(what: string, times = 1): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + times);
  }

  /** How long the VM's last migration without a fault took. */
  migrationMs(vm: Vm): number {
    return this.#migrationMs.get(vm) ?? 1000;
  }

  /** Resolves with how it ended. Only a migration with an injected fault may fail. */
  async migrate(vm: Vm, to: string, hasFault = false): Promise<string> {
    const [from, startMs] = [this.#guests.hostOf(vm), performance.now()];
    const ending = await this.#lab
      .client(from)
      .migrate(
        vm.name,
        { to, disks: 'auto', ...(vm.gainsSharedRam && { sharedRam: true }) },
        () => {},
      )
      .catch((error: Error) => error);
    const what = `${vm.name} ${from}->${to}`;
    const difference = differenceOfEnding(ending);
    if (difference !== null) this.#verdict.fail('no corrupt memory', `${what}: ${difference}`);
    if (ending instanceof Error) {
      this.count('migrations that reported an error');
      if (!hasFault) this.#verdict.fail('no failed operation', `${what}: ${ending.message}`);
      return `${what} (${ending.message})`;
    }
    this.count(`migrations completed (${ending.memory})`);
    if (!hasFault) this.#migrationMs.set(vm, performance.now() - startMs);
    return what;
  }

  /** The VMs must stay away from the host until it is restored. */
  async drain(host: string, from: string): Promise<void> {
    const run = (command: string): Promise<unknown> =>
      this.#lab.dwcp(from, 'host', command, host, '--disks', 'auto').catch((error) => {
        this.#verdict.fail('no failed operation', `${error.message} ${error.stdout}`);
      });
    const onHost = (): readonly Vm[] => VMS.filter((vm) => this.#guests.hostOf(vm) === host);
    const before = onHost().length;
    await run('drain');
    await this.awaitRunning(VMS);
    for (const { name } of onHost())
      this.#verdict.fail('no failed operation', `${name} runs on the drained host ${host}`);
    this.count('VMs drained', before - onHost().length);
    await run('restore');
  }

  /** Waits until these guests count, on another host than `notOn`. */
  async awaitRunning(
    vms: readonly Vm[],
    notOn?: string,
    withinMs: number = WITHIN_MS,
  ): Promise<void> {
    const guests = this.#guests;
    const wanted = vms.map((vm) => ({ vm, tick: guests.of(vm).highestTick + TICKS_OF_PROGRESS }));
    await this.#expect('no VM left off', withinMs, () =>
      wanted
        .filter(({ vm, tick }) => guests.of(vm).highestTick < tick || guests.hostOf(vm) === notOn)
        .map(({ vm }) => `${vm.name} does not run${notOn ? ` elsewhere than on ${notOn}` : ''}`),
    );
  }

  /** A lease covers a VM a moment after it starts or arrives. `host` must know of that arrival. */
  async awaitLeases(host: string): Promise<void> {
    await this.#expect('no failed operation', LEASE_WITHIN_MS, async () => {
      const listed = await this.#lab.client(host).clusterVms();
      return VMS.filter(isProtected).flatMap(({ name }) => leaseProblems(name, listed));
    });
  }

  /**
   * Powers all hosts on, and waits until each VM runs in one QEMU, on the host that owns it, and the
   * protected ones would fail over again.
   */
  async recover(): Promise<void> {
    const lab = this.#lab;
    const rebooted = lab.hosts.filter(({ isOn }) => !isOn).map(({ name }) => name);
    for (const host of rebooted) await lab.host(host).powerOn();
    await lab.settled();
    const waiting = new Set<string>();
    const claims = setInterval(
      () => this.#claimFrozenVms(rebooted, waiting).catch(() => {}),
      CLAIM_AFTER_MS,
    );
    try {
      await this.#expect('no VM left off', WITHIN_MS, () => this.#unsettledVms());
      await this.awaitRunning(VMS);
    } finally {
      clearInterval(claims);
    }
    await this.#expect('no second copy', WITHIN_MS, () =>
      VMS.flatMap((vm) => {
        const hosts = lab.hosts.flatMap((host) => host.pids(qemuPattern(vm)).map(() => host.name));
        return qemuProblems(vm.name, hosts);
      }),
    );
    await this.#expect('no second copy', WITHIN_MS, async () => {
      const listed = await lab.client('a').clusterVms();
      return VMS.flatMap((vm) => ownerProblems(vm.name, this.#guests.hostOf(vm), listed));
    });
    await this.awaitLeases('a');
  }

  async #unsettledVms(): Promise<readonly string[]> {
    const clients = HOSTS.map((host) => this.#lab.client(host));
    const migrations = (await Promise.all(clients.map((client) => client.migrations()))).flat();
    const vms = await this.#lab.client('a').clusterVms();
    return [
      ...vms.filter(({ state }) => state !== 'running'),
      ...migrations.filter((migration) => !hasEnded(migration)),
    ].map((each) => JSON.stringify(each));
  }

  /**
   * "A VM stays frozen" in docs/how-to/recovery.md. dwcp refuses the claim unless the destination has
   * reported that it cannot resume the VM. `waiting` are the VMs that an earlier look found frozen.
   */
  async #claimFrozenVms(rebooted: readonly string[], waiting: Set<string>): Promise<void> {
    for (const host of HOSTS) {
      const client = this.#lab.client(host);
      for (const { name } of (await client.guests()).filter(isFrozen)) {
        const owner = (await client.status()).owners.find(({ vm }) => vm === name)?.owner;
        if (!owner || owner === host) continue;
        const claim = ['vm', 'claim', name, '--from', owner, '--host-is-fenced'];
        const hasRebooted = rebooted.includes(owner);
        // A host that is back boots the VM itself, which a claim would prevent.
        if (hasRebooted && !waiting.has(name)) {
          waiting.add(name);
          continue;
        }
        if (hasRebooted && (await this.#hasUnusedCopy(owner, name))) claim.push('--resume-copy');
        const printed = await this.#lab.dwcp(host, ...claim);
        this.count('frozen VMs claimed by the operator');
        if (!hasRebooted && printed.includes('--discard-copy'))
          await this.#bootFromDisks(name, host, owner);
      }
    }
  }

  #hasUnusedCopy(host: string, name: string): Promise<boolean> {
    const records = `/var/lib/dwcp/disks/${name}`;
    return this.#lab
      .host(host)
      .run('grep', '-rq', '--include=*.json', '"state":"arriving"', records)
      .then(
        () => true,
        () => false,
      );
  }

  /** The rest of that section, for a VM whose QEMU ended on a destination that stayed on. */
  async #bootFromDisks(name: string, from: string, to: string): Promise<void> {
    const lab = this.#lab;
    const hasCopiedDisk = VMS.some((vm) => vm.name === name && vm.disk?.on === 'local');
    const xml = hasCopiedDisk
      ? await lab.host(from).virsh('dumpxml', '--inactive', '--security-info', name)
      : null;
    await lab.dwcp(from, 'vm', 'claim', name, '--host-is-fenced', '--discard-copy');
    this.count('frozen copies discarded by the operator');
    await until(async () => {
      const migrations = await lab.client(from).migrations();
      return migrations.filter(({ guest }) => guest === name).every(hasEnded);
    }, `the frozen copy of ${name} is gone`);
    if (xml !== null) {
      await lab.dwcp(from, 'vm', 'stop', name, '--already-off');
      // The copy has the same path as the original.
      lab.host(to).write(`/root/${name}.xml`, xml);
      await lab.host(to).virsh('define', `/root/${name}.xml`);
      await lab.dwcp(to, 'vm', 'adopt', '--libvirt', name, '--disks-are-current');
    }
    await lab.dwcp(from, 'vm', 'start', name);
  }

  /** Waits until `problems` finds none. Otherwise the criterion has failed. */
  async #expect(
    criterion: Criterion,
    withinMs: number,
    problems: () => readonly string[] | Promise<readonly string[]>,
  ): Promise<void> {
    let last = 'no agent answers';
    const isDone = async (): Promise<boolean> => {
      if (this.#verdict.isFatal) return true;
      last = (await problems()).join('; ');
      return last === '';
    };
    await until(isDone, criterion, { withinMs, everyMs: 250, retriesOn: anyError }).catch(
      (error) => {
        if (!(error instanceof WaitTimeout)) throw error;
        this.#verdict.fail(criterion, `after ${withinMs / 1000} s: ${last}`);
      },
    );
  }
}
