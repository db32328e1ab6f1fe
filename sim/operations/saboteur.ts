/**
 * Injects faults right after protocol steps instead of at random times, so that a one-millisecond
 * window is hit as often as a long one. Each seed enables a few kinds of step and a few kinds of
 * fault.
 */
import type { LabelledStream } from '../world/decisions.ts';
import type { SimHost } from '../world/world.ts';
import { backUp } from './site/data-directory.ts';
import { interrupt } from './site/interruptions.ts';
import { SECOND_US, type Site } from './site/site.ts';

/** `peer` is the other host of the step, where it has one. */
interface Target {
  readonly host: SimHost;
  readonly peer: SimHost;
  readonly vm: string | null;
}

const FAULT_ACTIONS = [
  ...(['restartAgent', 'restartAgent', 'restartPeer', 'powerOff', 'powerOffPeer'] as const),
  ...(['loseBoth', 'loseBoth', 'hang', 'cut', 'stallDisk', 'failRecord'] as const),
  ...(['killProcess', 'backUp', 'meddle', 'meddle'] as const),
];

type FaultAction = (typeof FAULT_ACTIONS)[number];

const ARMED_PERMYRIAD = 2_000;
const INJECT_PERMYRIAD = 3_500;
/** The least time between two injected faults, so that the cluster can recover. */
const COOL_DOWN_US = 3 * SECOND_US;

export class Saboteur {
  readonly #site: Site;
  readonly #random: LabelledStream;
  /** Has an operator begin a task on the VM right now. */
  readonly #beginOperatorTask: (vm: string | null) => void;
  readonly #faultActions: readonly FaultAction[];
  readonly #armed = new Map<string, boolean>();
  /** The last phase seen of each side of each migration. */
  readonly #phases = new Map<string, string>();
  #coolDownUntilUs = 0;

  constructor(site: Site, beginOperatorTask: (vm: string | null) => void) {
    this.#site = site;
    this.#beginOperatorTask = beginOperatorTask;
    this.#random = site.world.random('saboteur');
    this.#faultActions = FAULT_ACTIONS.filter(() => this.#random.below(3) === 0);
    this.#listen();
  }

  #listen(): void {
    const { journal, world, agents } = this.#site;
    journal.on('event', (host, { event }) => {
      if (event.type !== 'migration') return;
      const { migrationId, side, phase, guest, from, to } = event.status;
      if (this.#phases.get(side + migrationId) === phase) return;
      this.#phases.set(side + migrationId, phase);
      this.#step(`${side} ${phase}`, host, guest, world.hostNamed(side === 'source' ? to : from));
    });
    journal.on('entry', (host, { vm, now }) => {
      if (now?.owner !== host.name || agents.node(host)?.ownership.hasCaughtUp?.() !== true) return;
      const other = now.migration?.to ?? ('from' in now.by ? now.by.from : host.name);
      this.#step(now.migration ? 'prepared' : now.by.type, host, vm, world.hostNamed(other));
    });
    journal.on('record', (host, { key, change, stage }) => {
      this.#step(`${change} ${key.split('/')[0]} ${stage}`, host, null);
    });
    journal.on('copyStarted', (host, { copy }) => this.#step('started', host, copy.process.vm));
    journal.on('copyEnded', (host, { copy }) => this.#step('ended', host, copy.process.vm));
    journal.on('fencing', (host, { target, stage }) => this.#step(stage, host, null, target));
    journal.on('asked', (host, { call: { command } }) => {
      const name = command.type === 'group' ? command.change.type : command.type;
      this.#step(`asked ${name}`, host, 'vm' in command ? command.vm : null);
    });
  }

  #step(name: string, host: SimHost, vm: string | null, other?: SimHost): void {
    const { world, isCalm } = this.#site;
    if (isCalm || world.nowUs < this.#coolDownUntilUs || this.#faultActions.length === 0) return;
    const isArmed = this.#armed.get(name) ?? world.random(`step/${name}`).chance(ARMED_PERMYRIAD);
    this.#armed.set(name, isArmed);
    const random = this.#random;
    if (!isArmed || !random.chance(INJECT_PERMYRIAD)) return;
    this.#coolDownUntilUs = world.nowUs + COOL_DOWN_US;
    const action = this.#faultActions[random.below(this.#faultActions.length)] as FaultAction;
    const peer = other ?? world.hostAt(random.below(world.hosts.length));
    const isAtOnce = !name.startsWith('asked') && random.below(2) === 0;
    const atUs = world.nowUs + (isAtOnce ? 0 : random.between(0, 30_000));
    world.schedule(atUs, 'fault', host.name, `${action} at ${name}`, () => {
      if (!this.#site.isCalm) this.#inject(action, { host, peer, vm });
    });
  }

  #inject(action: FaultAction, { host, peer, vm }: Target): void {
    const site = this.#site;
    const { world, copies } = site;
    const random = this.#random;
    const forUs = random.between(0, (random.below(3) === 0 ? 12 : 2) * SECOND_US);
    const after = (us: number, work: () => void): void =>
      void world.schedule(world.nowUs + us, 'fault', host.name, null, work);
    world.sometimes('a fault followed a step');
    switch (action) {
      case 'restartPeer':
        return site.machine(peer).stopAgent(forUs);
      case 'powerOff':
      case 'powerOffPeer':
        return site.machine(action === 'powerOff' ? host : peer).powerOff(forUs, forUs % 2 === 0);
      case 'loseBoth':
        // The agent returns to find its peer dead, and knows only what it had stored.
        site.machine(host).stopAgent(SECOND_US);
        this.#coolDownUntilUs += 10 * SECOND_US;
        return after(random.between(0, SECOND_US), () => {
          site.machine(peer).powerOff(12 * SECOND_US, false);
        });
      case 'restartAgent':
      case 'hang':
      case 'cut':
      case 'stallDisk':
        return interrupt(site, action, host, forUs);
      case 'failRecord':
        return void site.failingRecords.add(host);
      case 'killProcess':
        for (const copy of copies.on(host)) if (copy.process.vm === vm) copies.kill(copy);
        return;
      case 'backUp':
        return void site.backups.set(host, backUp(host));
      case 'meddle':
        return this.#beginOperatorTask(vm);
    }
  }
}
