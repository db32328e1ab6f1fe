/** One world of scenario `migration`: the operators' actions, and the faults that hit guests. */
import type { ActorRef } from '../../src/actors/host/system.ts';
import type { NodeMessage } from '../../src/actors/node/node.ts';
import type { ClaimReceipt, MigrationReceipt } from '../../src/api.ts';
import type { MigratedKind } from '../../src/ports/hypervisor.ts';
import type { Outcome } from '../../src/util/errors.ts';
import { GuestWrites } from '../checkers/guest-writes.ts';
import { HeldCopies } from '../checkers/held-copies.ts';
import { OneRunner } from '../checkers/one-runner.ts';
import { NeedlessPause } from '../checkers/qemu/needless-pause.ts';
import { type SettledView, unsettled } from '../checkers/settled.ts';
import { SimRamFile } from '../hypervisor/direct/ram-file.ts';
import { installDisk, maybeSnapshot } from '../hypervisor/disk/operator.ts';
import { TrueImageRecords } from '../hypervisor/disk/true-records.ts';
import type { GuestProcess } from '../hypervisor/guest-process.ts';
import type { AllowsFault, QemuFault } from '../hypervisor/qemu/faults.ts';
import type { SimHost, World } from '../world/world.ts';
import type { AgentOptions } from './agent-options.ts';
import { SimAgents } from './agents.ts';
import { DamagedRam } from './damaged-ram.ts';
import { Holds } from './holds.ts';
import type { MigrationInput, MigrationOptions } from './migration-options.ts';
import { handleProcessFaults } from './process-faults.ts';
import { repairQemusAtMonitor, slowDown, THROTTLED } from './qemu-interventions.ts';
import { checkReceipt } from './receipts.ts';
import { SLOW, SLOW_EVERY, SlowMigrations } from './slow-migrations.ts';

export const SLOTS: readonly {
  readonly name: string;
  readonly kind: MigratedKind;
  readonly pages: number;
}[] = [
  { name: 'vm-m', kind: 'memory', pages: 64 },
  { name: 'vm-q', kind: 'qemu', pages: 64 },
];
/**
 * A world without planned faults makes one of these QEMU faults frequent. In other worlds, agent
 * crashes would mask most of their effects.
 */
const WEIGHTED_QEMU_FAULTS: readonly QemuFault[] = [
  'silence',
  'silence',
  'destinationDeath',
  'fullDisk',
];
const BAD_RECORD_PERMYRIAD = 300;
/** Mostly `auto`, so that links choose their mode from the network path. */
const POLICIES = ['auto', 'auto', 'internet', 'auto', 'hybrid', 'datacenter', 'auto'] as const;
const LAUNCH_AT_US = 300_000;
const RESTART_AFTER_US = 500_000;
/**
 * The least time between two replacements of a lost VM, because a start may wait this long for a
 * quorum.
 */
const REPLACE_EVERY_US = 12_000_000;
const CLAIM_EVERY_US = 5_000_000;
const SETTLED_FOR_US = 2_000_000;
const POSTCOPY_EVERY = 4;
/** No pre-copy meets this limit. */
const POSTCOPY = { allowPostcopy: true, maxDowntimeMs: 1, verify: 'off' } as const;
/** Operators stop starting migrations this long after the faults are healed. */
const MIGRATIONS_END_US = 8_000_000;

/** The state that the scenario's hooks share, per world. */
export class MigrationRun {
  readonly agents: SimAgents;
  readonly oneRunner: OneRunner;
  readonly guestWrites: GuestWrites;
  readonly imageRecords: TrueImageRecords;
  /** Null unless this world has only QEMU faults. */
  readonly needlessPause: NeedlessPause | null;
  /** The name of the current VM in each slot. */
  readonly vms: string[] = SLOTS.map(({ name }) => name);
  readonly heldCopies: HeldCopies = new HeldCopies();
  readonly #holds: Holds | null;
  readonly #damagedRam: DamagedRam;
  readonly #slow: SlowMigrations;
  readonly #world: World;
  readonly #hasDisk: boolean;
  readonly #hasSharedRam: boolean;
  readonly #hasPostcopy: boolean;
  readonly #hasThrottle: boolean;
  #generation = 1;
  #settledSinceUs: number | null = null;
  #healedUs: number | null = null;
  #isLaunched = false;
  /** When each slot was last given a new VM. */
  readonly #replacedUs: number[] = SLOTS.map(() => 0);

  constructor(world: World, options: MigrationOptions) {
    const has = (label: string, setting: boolean | 'drawn' = false): boolean =>
      setting === 'drawn' ? world.random(label).below(2) === 0 : setting;
    this.#hasDisk = has('local disk', options.hasDisk);
    this.#hasSharedRam = has('shared RAM', options.hasSharedRam);
    this.#hasPostcopy = !this.#hasDisk && options.hasPostcopy === true;
    this.#hasThrottle = this.#hasSharedRam && has('throttle', options.hasThrottle);
    this.#world = world;
    const records = world.random('bad records');
    const isQemuOnly = options.hasQemuFaults === true && world.plan.faults.length === 0;
    const hasBadRecords = options.hasBadRecords && !isQemuOnly && records.below(3) === 0;
    const permyriad = hasBadRecords ? BAD_RECORD_PERMYRIAD : 0;
    const failsRecord = (): boolean => this.#healedUs === null && records.chance(permyriad);
    const favoured =
      isQemuOnly &&
      WEIGHTED_QEMU_FAULTS[world.random('favoured').below(WEIGHTED_QEMU_FAULTS.length)];
    const allowsQemuFault: AllowsFault = (fault) =>
      options.hasQemuFaults === true &&
      this.#healedUs === null &&
      (fault === favoured ? 'often' : true);
    const mayTrust = !this.#hasDisk && !this.#hasSharedRam;
    const encryption = mayTrust && has('trusted network', options.hasTrustedNetwork) ? 'off' : 'on';
    const onStarted: AgentOptions['onStarted'] = (host, node, bulk) => {
      node.ownership.onChange((_, now) => this.heldCopies.applied(now));
      options.onStarted?.(host, node, bulk);
    };
    this.agents = new SimAgents(world, {
      failsRecord,
      allowsQemuFault,
      encryption,
      beforeScan: (process) => {
        if (options.hasDamagedRam && this.#healedUs === null)
          this.#damagedRam.beforeScan(process, !isQemuOnly);
      },
      ...options,
      onStarted,
    });
    this.#damagedRam = new DamagedRam(world, this.agents);
    const holds = has('holds', options.hasHolds);
    const isHealed = (): boolean => this.#healedUs !== null;
    this.#holds = holds ? new Holds(this.agents, this.heldCopies, isHealed) : null;
    this.#slow = new SlowMigrations(this.agents, (vm) => this.#hostOf(vm), isHealed);
    const copies = (vm: string): readonly GuestProcess[] => this.agents.processesOf(vm);
    this.needlessPause = isQemuOnly ? new NeedlessPause(this.agents.log, copies) : null;
    this.oneRunner = new OneRunner(this.agents.log);
    this.guestWrites = new GuestWrites(this.agents.log);
    this.imageRecords = new TrueImageRecords(world, this.agents.log);
    handleProcessFaults(this.agents);
  }

  boot(host: SimHost): void {
    this.agents.boot(host);
    if (this.#isLaunched) return;
    this.#isLaunched = true;
    const { world } = host;
    world.schedule(world.nowUs + LAUNCH_AT_US, 'launch', 'operator', null, () => {
      for (const slot of SLOTS.keys()) this.#launch(slot, world.hostAt(slot));
    });
  }

  view(): SettledView {
    return {
      log: this.agents.log,
      copies: (vm) => this.agents.processesOf(vm),
      isManaged: (host, vm) => {
        const node = this.agents.node(this.#world.hostNamed(host));
        const status = node?.view.guests.get(vm);
        if (node?.view.hasDifference(vm)) return false;
        return status?.state === 'running' && status.migrationId === null;
      },
    };
  }

  /** True once every VM has run on exactly one host for `SETTLED_FOR_US`. */
  progressed(): boolean {
    const { nowUs } = this.#world;
    if (this.#healedUs === null) this.#healed();
    if (unsettled(this.view()) !== null) {
      this.#settledSinceUs = null;
      return false;
    }
    this.#settledSinceUs ??= nowUs;
    return nowUs - this.#settledSinceUs >= SETTLED_FOR_US;
  }

  /**
   * Called when the faults are healed. Restarts the agents whose disk failed, as their error hints
   * ask.
   */
  #healed(): void {
    const { nowUs } = this.#world;
    this.#healedUs = nowUs;
    this.#world.schedule(nowUs + RESTART_AFTER_US, 'restart', 'operator', null, () => {
      for (const host of this.#world.hosts) {
        if (this.agents.hostsWithDiskErrors.has(host)) this.agents.restart(host);
      }
    });
    this.#claimLater();
  }

  /** Claims a VM whose owner's copy was killed while the source's copy lives. Only an operator can decide that. */
  #claimLater(): void {
    const world = this.#world;
    world.schedule(world.nowUs + CLAIM_EVERY_US, 'claim', 'operator', null, () => {
      for (const [vm, history] of this.agents.log.vms) {
        this.#slow.liftAgain(vm);
        repairQemusAtMonitor(history, this.agents.processesOf(vm), (host) => {
          const owner = this.agents.node(world.hostNamed(host))?.ownership.get(vm)?.owner;
          return owner !== undefined && owner !== host;
        });
        const { lostBecause, last } = history;
        const [copy, ...others] = this.agents.processesOf(vm);
        if (lostBecause === null || copy === undefined || others.length > 0) continue;
        // A claim on an older copy would discard the newer copy's work.
        if (copy !== last) continue;
        const node = this.agents.node(world.hostNamed(copy.host));
        if (node?.view.guests.get(vm)?.state !== 'outcomeUnknown') continue;
        world.sometimes('an operator claimed a VM');
        const claim = { type: 'claim', guestName: vm, operator: 'ada' } as const;
        const done = (outcome: Outcome<ClaimReceipt>): void => {
          // If the copy may be outdated, the claim leaves it frozen and asks the operator to
          // choose.
          const mustChoose = outcome.ok
            ? outcome.value.isCopyUndecided
            : outcome.error.hint?.includes('--resume-copy');
          if (!mustChoose) return;
          node.actor.tell({ ...claim, parameters: { resumeCopy: true }, done: () => {} });
        };
        node.actor.tell({ ...claim, done });
      }
      this.#claimLater();
    });
  }

  get mayBegin(): boolean {
    return this.#healedUs === null || this.#world.nowUs - this.#healedUs < MIGRATIONS_END_US;
  }

  // ---- what operators ask -------------------------------------------------------------------------

  perform(input: MigrationInput, id: number, done: (output: unknown) => void): void {
    const vm = this.vms[input.slot] as string;
    const host = this.#hostOf(vm);
    const node = host === null ? null : this.agents.node(host);
    if (host === null || node === null) {
      if (this.#isGone(vm) && this.mayBegin) this.#replace(input.slot, input.to);
      return done('nobody has it');
    }
    const answer = (outcome: Outcome<unknown>): void =>
      done(outcome.ok ? 'ok' : outcome.error.code);
    const { migrationId } = node.view.guests.get(vm) ?? { migrationId: null };
    switch (input.op) {
      case 'migrate': {
        const to = this.#world.hostAt(input.to).name;
        if (to === host.name || !this.mayBegin) return done('skipped');
        const transferId = id;
        const { maxDowntimeMs } = input;
        const isStream = vm.startsWith('vm-q') && !this.#hasSharedRam;
        const verify = input.verify === 'after' && isStream ? 'strict' : input.verify;
        maybeSnapshot(this.agents.guests(host), vm, id);
        const isSlow = id % SLOW_EVERY === 0;
        if (isSlow) {
          // Pages follow the disk, so an early interruption would find none to keep.
          const diskUs = this.#hasDisk && this.#hasSharedRam ? (id % 5) * 400_000 : 0;
          this.#slow.liftLater(vm, id, diskUs);
          if (this.needlessPause === null)
            this.#slow.interruptLater(host, this.#world.hostAt(input.to), id, diskUs);
        }
        const mayPostcopy = this.#hasPostcopy && vm.startsWith('vm-q') && id % POSTCOPY_EVERY === 1;
        const isThrottled = this.#hasThrottle && vm.startsWith('vm-q') && id % 2 === 0;
        if (mayPostcopy) slowDown(this.agents.processesOf(vm));
        node.actor.tell({
          type: 'migrate',
          guestName: vm,
          migrationId: `m${id}`,
          transferId,
          options: {
            to,
            verify,
            maxDowntimeMs,
            disks: 'copy',
            ...(isThrottled ? THROTTLED : {}),
            ...(isSlow ? { maxBandwidth: SLOW } : {}),
            ...(mayPostcopy
              ? { ...POSTCOPY, throttlePercentMax: input.to % 2 === 0 ? 50 : 0 }
              : {}),
            ...(mayPostcopy ? {} : this.#holds?.draw(`m${id}`, host)),
          },
          done: (outcome: Outcome<MigrationReceipt>) => {
            checkReceipt(
              this.#world,
              outcome,
              outcome.ok && this.#damagedRam.takeSourceDamage(vm, host.name),
            );
            answer(outcome);
          },
        });
        return;
      }
      case 'cancel':
        if (migrationId === null) return done('nothing to cancel');
        if (this.#holds?.isExemptFromCancel(migrationId)) return done('spared');
        node.actor.tell({ type: 'cancel', migrationId, done: answer });
        return;
      case 'limit':
        if (migrationId === null) return done('nothing to limit');
        node.actor.tell({
          type: 'setMigrationBandwidth',
          migrationId,
          bytesPerSec: 1_000_000 * (1 + (input.to % 3)),
          done: answer,
        });
        return;
      case 'mode':
        return this.#setMode(node, host, input, answer);
      case 'stop':
        this.#end(vm, 'its guest ended');
        return done('ended');
      case 'look':
        return done(node.view.guests.get(vm)?.state ?? 'unknown');
    }
  }

  /** An operator sets the mode of a link from the VM's host. */
  #setMode(
    { actor }: { readonly actor: ActorRef<NodeMessage> },
    host: SimHost,
    input: MigrationInput,
    done: (outcome: Outcome<void>) => void,
  ): void {
    const others = this.#world.hosts.filter((other) => other !== host);
    const peer = others[input.to % others.length]?.name ?? '';
    const policy = POLICIES[Math.floor(input.to / 8) % POLICIES.length] ?? 'auto';
    actor.tell({ type: 'setLinkMode', peer, policy, done });
  }

  #hostOf(vm: string): SimHost | null {
    const { hosts } = this.#world;
    return hosts.find((host) => this.agents.node(host)?.view.guests.has(vm) === true) ?? null;
  }

  /** True when no process of the VM lives or is starting. An operator vouches for that. */
  #isGone(vm: string): boolean {
    const { agents } = this;
    return agents.processesOf(vm).length === 0 && !agents.isLaunching(vm) && agents.log.vms.has(vm);
  }

  #launch(slot: number, host: SimHost, epoch: number = 1): void {
    const { kind, pages: pageCount } = SLOTS[slot] as (typeof SLOTS)[number];
    if (this.agents.node(host) === null) return;
    const ram = kind === 'qemu' && this.#hasSharedRam ? new SimRamFile(pageCount) : null;
    const vm = this.vms[slot] as string;
    const diskFiles = kind === 'qemu' && this.#hasDisk ? [installDisk(host, vm)] : [];
    this.agents.launch(host, { kind, vm, pageCount, diskFiles, ram, epoch });
  }

  #replace(slot: number, to: number): void {
    const { name } = SLOTS[slot] as (typeof SLOTS)[number];
    const host = this.#world.hostAt(to);
    const { nowUs } = this.#world;
    const isTooSoon = nowUs - (this.#replacedUs[slot] ?? 0) < REPLACE_EVERY_US;
    if (isTooSoon || this.agents.node(host) === null) return;
    this.#replacedUs[slot] = nowUs;
    if (this.#claimAndStart(slot, host)) return;
    this.vms[slot] = `${name}.${this.#generation}`;
    this.#generation += 1;
    this.#launch(slot, host);
  }

  /** An operator claims a lost VM for another host and starts it there. While its owner answers, the name is freed instead. */
  #claimAndStart(slot: number, host: SimHost): boolean {
    const vm = this.vms[slot] as string;
    const node = this.agents.node(host);
    const owner = node?.ownership.get(vm)?.owner ?? null;
    if (node === null || owner === null || owner === host.name) return false;
    const done = (outcome: Outcome<ClaimReceipt>): void => {
      if (!this.#isGone(vm)) return;
      if (!outcome.ok) {
        return this.agents
          .node(this.#world.hostNamed(owner))
          ?.adoption.giveUpOwnership(vm, true, () => {});
      }
      if (outcome.value.resumed) return;
      this.#world.sometimes('a VM was started again by another owner');
      this.agents.log.restarts(vm);
      this.#launch(slot, host, outcome.value.epoch);
    };
    node.actor.tell({
      type: 'claim',
      guestName: vm,
      operator: 'ada',
      parameters: { from: owner },
      done,
    });
    return true;
  }

  #end(vm: string, why: string): void {
    for (const process of this.agents.processesOf(vm)) {
      if (!process.isExecuting) continue;
      this.agents.log.vm(vm).lostBecause = why;
      process.kill();
    }
  }
}
