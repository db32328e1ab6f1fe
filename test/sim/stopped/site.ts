/** Simulated agents with a stopped VM, whose files are only modelled by where they are ready. */
import assert from 'node:assert/strict';
import { NO_VM_PORTS } from '../../../sim/agents/no-vm-ports.ts';
import { simStoppedVmHost } from '../../../sim/hypervisor/stopped.ts';
import type { SimHost } from '../../../sim/world/world.ts';
import type { MigrationReceipt, MigrationStatus } from '../../../src/api.ts';
import { answerLater } from '../../../src/hypervisors/stopped/no-memory.ts';
import type { StoppedVm, StoppedVmHost } from '../../../src/ports/stopped-vm.ts';
import { Define } from '../../../src/protocols/vms/define.ts';
import type { VmProcedureCore } from '../../../src/protocols/vms/procedure.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../src/util/errors.ts';
import { seed } from '../../util/seed.ts';
import { Group } from '../agent-group.ts';

export const HOSTS: readonly string[] = ['a', 'b', 'c'];
const FILE = '/images/db.raw';
const ARGS = ['-m', '16', '-drive', `file=${FILE},format=raw`];
const COPY_US = 300_000;
const SECOND_US = 1_000_000;

/** A cluster with the stopped VM `db` on a. */
export class Site {
  readonly group: Group;
  /** The hosts on which the VM is ready to start. */
  readonly readyHosts: Set<string> = new Set(['a']);
  readonly bootedHosts: string[] = [];
  /** The hosts that have noted the state that the VM left. */
  readonly departedHosts: string[] = [];
  onRecord: (host: SimHost) => void = () => {};
  /** For the agents that start from now on. */
  bootId: string = 'boot';
  settleError: DwcpError | null = null;
  result: Outcome<MigrationReceipt> | null = null;

  constructor(isShared: boolean, worldSeed: number = seed) {
    const options = {
      fencing: { command: ['off'], hosts: {} },
      stoppedVms: (host: SimHost) => this.#filesOf(host, isShared),
      onRecord: (host: SimHost) => this.onRecord(host),
      vms: (host: SimHost): typeof NO_VM_PORTS => ({
        ...NO_VM_PORTS,
        bootId: this.bootId,
        check: () => null,
        open: (_vm, _spec, done) => {
          this.bootedHosts.push(host.name);
          done(failed(new DwcpError('ERR_DWCP_GUEST_FAILED', 'it would have booted')));
        },
        fence: (_target, done) => {
          host.after(1000, 'fencing', () => done(succeeded(undefined)));
          return () => {};
        },
      }),
    };
    this.group = new Group(HOSTS, HOSTS, [], options, worldSeed);
    const isUpgraded = (host: string): boolean =>
      this.group.runs(host) && this.group.node(host).log.machine.format.movesStoppedVms;
    this.group.until(() => HOSTS.every(isUpgraded), 'the cluster has the latest format');
    const [sharedDisks, localDisks] = isShared ? [[FILE], []] : [[], [FILE]];
    const spec = { kind: 'qemu', args: ARGS, sharedDisks, localDisks } as const;
    assert.ok(
      this.run('a', new Define('db', spec, this.group.node('a').vms.knowledge, { autostart: true }))
        .ok,
    );
  }

  run<T>(host: string, core: VmProcedureCore<T>): Outcome<T> {
    const outcomes: Outcome<T>[] = [];
    this.group.node(host).vms.run(core, (outcome) => outcomes.push(outcome));
    this.group.until(() => outcomes.length > 0, 'the procedure ends');
    return outcomes[0] ?? assert.fail();
  }

  migrate(from: string, to: string, transferId = 1): void {
    this.result = null;
    this.group.node(from).actor.tell({
      type: 'migrate',
      guestName: 'db',
      migrationId: `m${transferId}`,
      transferId,
      options: { to },
      mayWait: true,
      mayBeStopped: true,
      done: (outcome) => {
        this.result = outcome;
      },
    });
  }

  awaitReceipt(): MigrationReceipt {
    this.group.until(() => this.result !== null, 'the migration ends');
    return this.result?.ok ? this.result.value : assert.fail(this.result?.error);
  }

  restart(name: string): void {
    this.group.host(name).restart();
    this.group.agents.boot(this.group.host(name));
  }

  /** What a says of its migration of the VM. */
  sourceStatus(): MigrationStatus {
    return this.group.node('a').view.migrations.get('m1') ?? assert.fail();
  }

  pass(seconds: number): void {
    this.group.world.run(this.group.world.nowUs + seconds * SECOND_US);
  }

  awaitRest(): void {
    const isAtRest = (host: string): boolean => {
      if (!this.group.runs(host)) return false;
      const { view, ownership } = this.group.node(host);
      const isBusy = view.heldStoppedVms.size > 0 || view.unfinishedMigrations().length > 0;
      return ownership.hasCaughtUp?.() === true && ownership.get('db') === null && !isBusy;
    };
    this.group.until(() => HOSTS.every(isAtRest), 'no host holds the VM', 200);
  }

  bootableHosts(): readonly string[] {
    return HOSTS.filter((host) => this.group.node(host).vms.knowledge.bootSpec('db', host).ok);
  }

  #filesOf(host: SimHost, isShared: boolean): StoppedVmHost {
    const sizes = { sizeBytes: 8192, usedBytes: 8192, writtenMs: 1, likeness: null };
    const vm: StoppedVm = {
      definition: { kind: 'qemu', args: ARGS },
      files: [{ name: 'vda', file: FILE, use: 'disk', isShared, ...sizes }],
      images: [{ drive: 'vda', file: FILE, format: 'raw', backingFiles: [], isShared }],
    };
    const slowly = (work: () => void): void => void host.after(COPY_US, 'files', work);
    return {
      ...simStoppedVmHost(host),
      inspect: (_logged, done) => answerLater(host.clock, done, vm),
      send: (_name, _options, rest, done) => slowly(() => done(succeeded(rest))),
      settle: (_name, _vm, arrived, done) =>
        slowly(() => {
          if (this.settleError) return done(failed(this.settleError));
          if (arrived !== null) this.readyHosts.add(host.name);
          done(succeeded(undefined));
        }),
      noteDeparture: () => void this.departedHosts.push(host.name),
      retire: (_name, _vm, done) =>
        slowly(() => {
          this.readyHosts.delete(host.name);
          done(succeeded(undefined));
        }),
    };
  }
}
