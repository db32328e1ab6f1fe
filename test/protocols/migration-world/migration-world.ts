/**
 * One migration between two hosts of a cluster, using the real source, destination and ownership
 * state machines. A script decides everything else: which pending event happens next, when the link
 * breaks, who crashes, when the quorum is lost, and when the operator acts. Only records, the log
 * and the guest's copies survive an agent's crash.
 */

import type { OwnershipCommand, VmOwnership } from '../../../src/ports/ownership/types.ts';
import { EMPTY_LAUNCH } from '../../../src/ports/vmm/launch-data.ts';
import type {
  DestinationEffect,
  DestinationInput,
  DestinationStateMachine,
} from '../../../src/protocols/migration/destination.ts';
import type {
  PageComparisonResult,
  SourceEffect,
  SourceInput,
  SourceStateMachine,
} from '../../../src/protocols/migration/source.ts';
import type {
  MigrationMessage,
  MigrationParameters,
  MigrationRecord,
} from '../../../src/protocols/migration/types.ts';
import { DwcpError, succeeded } from '../../../src/util/errors.ts';
import { Agenda } from './agenda.ts';
import { DestinationSide } from './destination-side.ts';
import { GuestModel, type HostName } from './guest-model.ts';
import type { Fault, WorldOptions } from './migration-script.ts';
import { OwnershipLog } from './ownership-log.ts';
import { PostcopyStream } from './postcopy-stream.ts';
import { SourceSide } from './source-side.ts';

export { FAULTS, type Fault, type WorldOptions } from './migration-script.ts';

const LINK_LOST = new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'the link was lost');

export class MigrationWorld {
  readonly guest: GuestModel = new GuestModel();
  readonly records: Record<HostName, Map<string, MigrationRecord>> = {
    source: new Map(),
    destination: new Map(),
  };
  readonly trace: string[] = [];
  readonly parameters: MigrationParameters;
  readonly log: OwnershipLog;
  wasClaimed = false;
  #hasQuorum = true;
  #destinationIsOff = false;
  wasFrozenMessageSent = false;
  readonly stream: PostcopyStream;
  /** Which destination guest the current QEMU stream was started for. No other can load it. */
  readonly attempts: { prepared: number; streamed: number } = { prepared: 0, streamed: 0 };
  /** The most recent destination guest that finished loading. */
  loadedAttempt = 0;
  #linkUp = true;
  /** The hosts that have restarted since the link was last up. */
  readonly #restarted = new Set<HostName>();
  readonly #durable = new Set<string>();
  #nowUs = 0;
  readonly agenda: Agenda = new Agenda();
  readonly #source: SourceSide;
  readonly #destination: DestinationSide;

  constructor(options: WorldOptions) {
    this.parameters = {
      migrationId: 'm1',
      guestName: 'vm',
      guestKind: options.guestKind ?? (options.postcopy === true ? 'qemu' : 'memory'),
      transferId: 1,
      epoch: 2,
      memoryBytes: options.pageCount * 4096,
      pageBytes: 4096,
      machine: {},
      launch: EMPTY_LAUNCH,
      maxDowntimeMs: 300,
      resumeGraceMs: 300_000,
      verify: options.verify,
      allowPostcopy: options.postcopy ?? false,
      digestKey: '0'.repeat(32),
      ...(options.disks === undefined ? {} : { disks: options.disks }),
    };
    this.stream = new PostcopyStream(this.guest, (what, run) =>
      this.agenda.later('pages', what, run),
    );
    this.log = new OwnershipLog(
      (lane, what, run) => this.agenda.later(lane, what, run),
      (host, vm) => this.#onOwnershipChange(host, vm),
    );
    this.log.append({ type: 'register', vm: 'vm', host: 'a' });
    this.#destination = new DestinationSide(this, options);
    this.#source = new SourceSide(this, options);
    while (this.advance(0));
    this.stepSource({ type: 'start' });
  }

  get source(): SourceStateMachine {
    return this.#source.machine;
  }
  get destination(): DestinationStateMachine | null {
    return this.#destination.machine;
  }
  /** The result of the verification, once the guest has migrated. */
  get verification(): PageComparisonResult | null {
    return this.#source.verification;
  }
  get settledBy(): string | null {
    return this.#source.settledBy;
  }
  get nowUs(): number {
    return this.#nowUs;
  }
  get isLinkUp(): boolean {
    return this.#linkUp;
  }

  /** Runs the pending event that `choice` picks. Returns false if nothing is pending. */
  advance(choice: number): boolean {
    const chosen = this.agenda.take(choice, (lane) => {
      return (this.#hasQuorum || !lane.startsWith('log')) && (this.#linkUp || lane !== 'pages');
    });
    if (chosen === null) return false;
    this.#nowUs += 1000;
    this.trace.push(chosen.what);
    chosen.run();
    return true;
  }

  inject(fault: Fault): void {
    this.trace.push(`! ${fault}`);
    switch (fault) {
      case 'linkDown':
        return this.linkDown();
      case 'linkUp':
        return this.linkUp();
      case 'crashSource':
        return this.#crashSource();
      case 'crashDestination':
        return this.#crashDestination();
      case 'cancel':
        return this.stepSource({ type: 'cancel' });
      case 'claim':
        return this.#claim();
      case 'claimElsewhere':
        return this.#claimElsewhere();
      case 'noQuorum':
        this.#hasQuorum = false;
        return;
      case 'quorum':
        this.#hasQuorum = true;
        return;
      case 'timer':
        return this.fireTimers();
    }
  }

  /**
   * The operator claims the VM, stating that nothing runs on the destination. That host stays off
   * until the claim is settled.
   */
  #claim(): void {
    const vm = this.log.get('source');
    if (vm?.owner !== 'b' || this.#destinationIsOff) return;
    this.linkDown();
    this.guest.powerOff('destination');
    this.#destinationIsOff = true;
    this.#destination.machine = null;
    this.#forget('destination');
    this.stream.lose('destination');
    this.wasClaimed = true;
    const { epoch } = vm;
    const command = { type: 'claim', vm: 'vm', epoch, host: 'a', operator: 'ada' } as const;
    this.log.propose('source', command, null, (outcome) => {
      if (outcome.ok && outcome.value.ok) this.stepSource({ type: 'claimed', operator: 'ada' });
    });
  }

  /** The third host claims the VM from its current owner, and restarts it. */
  #claimElsewhere(): void {
    const vm = this.log.settled;
    if (vm === null || vm.owner === 'c') return;
    const owner = vm.owner === 'a' ? 'source' : 'destination';
    this.guest.powerOff(owner);
    const { epoch } = vm;
    this.log.append({ type: 'claim', vm: 'vm', epoch, host: 'c', operator: 'ada' });
    this.guest.runsElsewhere = true;
    if (owner === 'source') this.#crashSource();
    else this.#crashDestination();
  }

  /** A host that was off comes back. */
  revive(): void {
    if (!this.#destinationIsOff) return;
    this.#destinationIsOff = false;
    this.#crashDestination();
  }

  fireTimers(): void {
    const due = this.agenda.takeTimers();
    this.#nowUs += 600_000_000;
    this.log.primaryTimedOut();
    for (const fire of due) fire();
  }

  linkDown(): void {
    if (!this.#linkUp) return;
    this.#linkUp = false;
    this.stream.cut();
    this.agenda.drop((lane) => lane.startsWith('wire'));
    this.stepSource({ type: 'linkDown', error: LINK_LOST });
    this.#destination.step({ type: 'linkDown', error: LINK_LOST });
  }

  linkUp(): void {
    if (this.#linkUp || this.#destinationIsOff) return;
    this.#linkUp = true;
    const restarted = new Set(this.#restarted);
    this.#restarted.clear();
    this.#destination.step({ type: 'linkUp', peerRestarted: restarted.has('source') });
    this.stepSource({ type: 'linkUp', peerRestarted: restarted.has('destination') });
  }

  #crashSource(): void {
    this.linkDown();
    this.#forget('source');
    this.stream.lose('source');
    this.log.restart('source');
    this.#source.restart();
  }

  #crashDestination(): void {
    if (this.#destinationIsOff) return;
    this.linkDown();
    this.#forget('destination');
    this.stream.lose('destination');
    this.log.restart('destination');
    this.#destination.restart();
  }

  #forget(host: HostName): void {
    this.#restarted.add(host);
    // Proposals in flight may or may not survive the crash.
    const keepsProposals = this.trace.length % 2 === 0;
    this.agenda.drop((lane) => lane.includes(host) && !(keepsProposals && lane.startsWith('log')));
    this.agenda.cancelTimersOf(host);
    for (const key of [...this.#durable]) if (key.startsWith(host)) this.#durable.delete(key);
  }

  #onOwnershipChange(host: HostName, vm: VmOwnership | null): void {
    if (host === 'destination') return this.#destination.step({ type: 'applied', vm });
    this.#source.onOwnershipChange(vm);
  }

  insist(host: HostName, command: OwnershipCommand): void {
    this.log.propose(host, command, null, () => {});
  }

  stepDestination(input: DestinationInput): void {
    this.#destination.step(input);
  }

  stepSource(input: SourceInput): void {
    this.#source.step(input);
  }

  get isSettled(): boolean {
    const hasRecords = ['fence/m1', 'arrival/m1', 'incoming/m1', 'outgoing/m1'].some(
      (key) => this.records.source.has(key) || this.records.destination.has(key),
    );
    return this.settledBy !== null && !hasRecords && this.log.settled?.migration === null;
  }

  /** Performs the effects that the source and the destination have in common. */
  perform(
    host: HostName,
    effect: Extract<SourceEffect & DestinationEffect, { type: string }>,
    step: (input: SourceInput & DestinationInput) => void,
  ): void {
    switch (effect.type) {
      case 'persist':
        return this.agenda.later(`disk ${host}`, `${host} stores ${effect.key}`, () => {
          this.records[host].set(effect.key, effect.record);
          this.#durable.add(`${host} ${effect.token}`);
          step({ type: 'stored', token: effect.token, outcome: succeeded(undefined) });
        });
      case 'forget':
        return this.agenda.later(`disk ${host}`, `${host} forgets ${effect.key}`, () => {
          this.records[host].delete(effect.key);
          step({ type: 'stored', token: effect.token, outcome: succeeded(undefined) });
        });
      case 'send': {
        if (effect.after !== null && !this.#durable.has(`${host} ${effect.after}`)) {
          this.guest.violations.push(`${effect.message.type} overtook its record`);
        }
        if (effect.message.type === 'fenced') this.wasFrozenMessageSent = true;
        return this.send(host, effect.message);
      }
      case 'propose': {
        const { command, timeoutMs, token } = effect;
        return this.log.propose(host, command, timeoutMs, (outcome) =>
          step({ type: 'proposed', token, outcome }),
        );
      }
      case 'proposeUntilApplied':
        return this.insist(host, effect.command);
      case 'setTimer': {
        const [name, fire] = [`${host} ${effect.id}`, () => step({ type: 'timer', id: effect.id })];
        // Every migration waits for this one, whereas the others fire only when a script says so.
        if (effect.id === 'headStart') return this.agenda.later(name, name, fire);
        return this.agenda.setTimer(name, effect.atUs, fire);
      }
      case 'cancelTimer':
        this.agenda.cancelTimer(`${host} ${effect.id}`);
        return;
      case 'prewrite':
      case 'decided':
        return;
    }
  }

  send(host: HostName, message: MigrationMessage): void {
    if (!this.#linkUp) return;
    this.agenda.later(`wire ${host}`, `${host} -> ${message.type}`, () => {
      if (host === 'source') this.#destination.receive(message);
      else this.#source.step({ type: 'message', message });
    });
  }
}
