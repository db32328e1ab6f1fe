/**
 * Fencing: this host runs the fencing command itself to prove that a VM's owner is off. It never
 * relies on another host's report that the owner is dead.
 */

import type { VmOwnership } from '../../ports/ownership/types.ts';
import type { Fencing } from '../../ports/vms.ts';
import { DwcpError, type ErrorCode, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';
import type { FenceProof, HostKnowledge } from './procedure.ts';
import { QuorumClock } from './quorum-clock.ts';

/**
 * `prove` asks for proof that a VM's owner is powered off, and `asker` identifies the caller to
 * answer. `poll` only updates the list of dead hosts.
 */
export type HostFencerInput<Asker> = { readonly nowUs: number } & (
  | { readonly type: 'poll' }
  | { readonly type: 'prove'; readonly vm: string; readonly asker: Asker }
  | { readonly type: 'commandEnded'; readonly run: number; readonly outcome: Outcome<void> }
);

export type HostFencerEffect<Asker> =
  /**
   * Runs the operator's fencing command to power `host` off. The result comes back as
   * `commandEnded`.
   */
  | { readonly type: 'runCommand'; readonly run: number; readonly host: string }
  | { readonly type: 'killCommand'; readonly run: number }
  | { readonly type: 'answer'; readonly asker: Asker; readonly outcome: Outcome<FenceProof> };

type Phase = 'dead' | 'fencing' | 'fenced' | 'returned';

const TRANSITIONS: Transitions<Phase> = {
  dead: ['fencing', 'returned'],
  fencing: ['fenced', 'dead', 'returned'],
  fenced: ['dead', 'returned'],
  returned: [],
};

interface FenceRequest<Asker> {
  readonly vm: string;
  readonly asker: Asker;
}

interface DeadHost<Asker> {
  readonly host: string;
  readonly phases: PhaseMachine<Phase>;
  /**
   * The dead host's count of agent starts. If it changes, the agent has restarted, and the host no
   * longer counts as dead.
   */
  readonly bootCount: number | undefined;
  /** When the wait for `fencing.afterMs` began, on the `QuorumClock`. */
  waitingSinceUs: number;
  /** Why the last command failed. */
  lastCommandFailure?: string | undefined;
  /** The number of the fencing command whose result counts for this host, or 0. */
  run: number;
  /**
   * The VMs that the host owned when its fencing command started. The command's success proves
   * nothing about VMs that the host acquired later.
   */
  vmsAtFencingStart: readonly VmOwnership[];
  /** The callers waiting for the running fencing command to end. Empty if none is running. */
  readonly waitingRequests: FenceRequest<Asker>[];
}

const NO_QUORUM = 'the fencing host is not part of a quorum';
const IS_SUSPENDED = 'failover is suspended';
const IS_WAITING = 'it has not yet been dead for fencing.afterMs';

type Effects<Asker> = readonly HostFencerEffect<Asker>[];

/**
 * How much longer a host that announced its shutdown is spared. The record's age travels with it,
 * so a new leader or a restarted agent comes to the same deadline.
 */
export function shutdownWaitMs(
  record: ReturnType<HostKnowledge['hostRecordOf']>,
  limitMs: number,
): number {
  if (record?.shutdown === undefined || record.shutdown === 'poweringOff') return 0;
  return Math.max(0, limitMs - record.ageMs);
}

/** The code of a refusal because this host's command failed. Another host's may still work. */
export const FENCING_FAILED_CODE = 'ERR_DWCP_FENCING';
/** The code of a refusal by a host that has no means of fencing at all. */
export const NO_FENCING_COMMAND_CODE = 'ERR_DWCP_UNSUPPORTED';
/** The code of a refusal to use a device that lies. No other host is asked, which may have it untested. */
export const DISTRUSTED_DEVICE_CODE = 'ERR_DWCP_CONFIG';

export function cannotFence({ code }: DwcpError): boolean {
  return code === FENCING_FAILED_CODE || code === NO_FENCING_COMMAND_CODE;
}

export function hasFencing({ command, hosts }: Required<Fencing>): boolean {
  return command.length > 0 || Object.keys(hosts).length > 0;
}

export class HostFencer<Asker> {
  readonly #knowledge: HostKnowledge;
  readonly #settings: Required<Fencing>;
  readonly #objectionToDeviceOf: (host: string) => string | null;
  readonly #deadHosts = new Map<string, DeadHost<Asker>>();
  readonly #clock: QuorumClock;
  #commandRunCount = 0;

  constructor(
    knowledge: HostKnowledge,
    settings: Required<Fencing>,
    objectionToDeviceOf: (host: string) => string | null = () => null,
  ) {
    this.#knowledge = knowledge;
    this.#settings = settings;
    this.#clock = new QuorumClock(knowledge);
    this.#objectionToDeviceOf = objectionToDeviceOf;
  }

  /**
   * The hosts that have been dead long enough to be fenced (powered off): `fencing.afterMs` since
   * this host first saw them dead. A host stays due after a failed command, because a peer's may work.
   */
  get hostsDueForFencing(): readonly string[] {
    if (!this.#clock.isRunning) return [];
    return [...this.#deadHosts.values()]
      .filter(({ host }) => !this.#isInShutdownGrace(host))
      .filter((each) => this.#remainingUs(each) === 0 || each.lastCommandFailure !== undefined)
      .map(({ host }) => host);
  }

  /** The time until the host may be fenced. Null unless it is dead. */
  countdownUs(host: string): number | null {
    const deadHost = this.#deadHosts.get(host);
    return deadHost
      ? Math.max(this.#remainingUs(deadHost), this.#shutdownWaitMs(host) * 1000)
      : null;
  }

  step(input: HostFencerInput<Asker>): Effects<Asker> {
    this.#advanceClock(input.nowUs);
    const pollEffects = this.#poll();
    if (input.type === 'poll') return pollEffects;
    if (input.type === 'prove') return [...pollEffects, ...this.#onFenceRequest(input)];
    return [...pollEffects, ...this.#onCommandEnded(input.run, input.outcome)];
  }

  #advanceClock(nowUs: number): void {
    this.#clock.advance(nowUs);
    const waitUs = this.#settings.afterMs * 1000;
    for (const each of this.#deadHosts.values())
      each.waitingSinceUs = this.#clock.allowForOutage(each.waitingSinceUs, waitUs);
  }

  #poll(): Effects<Asker> {
    const { log, deadHosts } = this.#knowledge;
    const dead = deadHosts();
    const effects = [...this.#deadHosts.values()]
      .filter(
        ({ host, bootCount }) =>
          !dead.includes(host) || log().lastBootOf(host)?.bootCount !== bootCount,
      )
      .flatMap((deadHost) => this.#onHostReturned(deadHost));
    for (const host of dead) if (!this.#deadHosts.has(host)) this.#onHostDied(host);
    if (this.#clock.isRunning) return effects;
    // This host may be the one that is cut off, and would not see the other return.
    const interrupted = [...this.#deadHosts.values()].filter(({ phases }) => phases.is('fencing'));
    return [
      ...effects,
      ...interrupted.flatMap((each) => this.#interrupt(each, 'dead', this.#whyNobodyIsFenced())),
    ];
  }

  #onHostDied(host: string): void {
    this.#deadHosts.set(host, {
      host,
      phases: new PhaseMachine<Phase>('fencing', TRANSITIONS, 'dead'),
      bootCount: this.#knowledge.log().lastBootOf(host)?.bootCount,
      waitingSinceUs: this.#clock.nowUs,
      run: 0,
      vmsAtFencingStart: [],
      waitingRequests: [],
    });
  }

  #onHostReturned(deadHost: DeadHost<Asker>): Effects<Asker> {
    this.#deadHosts.delete(deadHost.host);
    return this.#interrupt(deadHost, 'returned', 'that host came back');
  }

  /** Kills a running fencing command, which could power off a healthy host together with its VMs. */
  #interrupt(deadHost: DeadHost<Asker>, next: Phase, why: string): Effects<Asker> {
    const { host, run, waitingRequests, phases } = deadHost;
    const wasFencing = phases.is('fencing');
    phases.enter(next);
    deadHost.run = 0;
    const answers = waitingRequests.splice(0).map((each) => this.#refuse(each, host, why));
    return wasFencing ? [{ type: 'killCommand', run }, ...answers] : answers;
  }

  #onFenceRequest(request: FenceRequest<Asker>): Effects<Asker> {
    const log = this.#knowledge.log();
    const owner = log.get(request.vm)?.owner ?? '';
    if (!hasFencing(this.#settings)) {
      return [this.#refuse(request, owner, 'fencing.command is not set', NO_FENCING_COMMAND_CODE)];
    }
    if (!this.#clock.isRunning) return [this.#refuse(request, owner, this.#whyNobodyIsFenced())];
    const deadHost = this.#deadHosts.get(owner);
    if (deadHost?.lastCommandFailure !== undefined && this.#remainingUs(deadHost) > 0) {
      return [this.#refuse(request, owner, deadHost.lastCommandFailure, FENCING_FAILED_CODE)];
    }
    if (deadHost === undefined) return [this.#refuse(request, owner, 'it does not count as dead')];
    if (this.#remainingUs(deadHost) > 0) return [this.#refuse(request, owner, IS_WAITING)];
    const objection = this.#objectionToDeviceOf(owner);
    if (objection !== null)
      return [this.#refuse(request, owner, objection, DISTRUSTED_DEVICE_CODE)];
    if (deadHost.phases.is('fenced')) return this.#answer(deadHost, [request]);
    if (deadHost.phases.is('dead') && this.#isInShutdownGrace(owner)) {
      return [
        this.#refuse(
          request,
          owner,
          'it announced a shutdown, and fencing.shutdownMs has not passed',
        ),
      ];
    }
    if (deadHost.phases.is('dead') && this.#knowledge.hostRecordOf(owner)?.hasExpiringCredentials) {
      return [
        { type: 'answer', asker: request.asker, outcome: failed(hostMayBeHealthyError(owner)) },
      ];
    }
    if (this.#settings.command.length === 0 && !Object.hasOwn(this.#settings.hosts, owner)) {
      return [this.#refuse(request, owner, 'fencing.hosts does not list it', FENCING_FAILED_CODE)];
    }
    deadHost.waitingRequests.push(request);
    if (deadHost.phases.is('fencing')) return [];
    deadHost.phases.enter('fencing');
    this.#commandRunCount += 1;
    deadHost.run = this.#commandRunCount;
    deadHost.vmsAtFencingStart = log
      .vmsOwnedOrArrivingOn(owner)
      .filter((entry) => entry.owner === owner);
    return [{ type: 'runCommand', run: deadHost.run, host: owner }];
  }

  #onCommandEnded(run: number, outcome: Outcome<void>): Effects<Asker> {
    const deadHost = [...this.#deadHosts.values()].find((each) => each.run === run);
    // The command was interrupted.
    if (deadHost === undefined) return [];
    const waiting = deadHost.waitingRequests.splice(0);
    deadHost.lastCommandFailure = outcome.ok ? undefined : outcome.error.message;
    if (!outcome.ok) {
      this.#retryLater(deadHost);
      return waiting.map((each) =>
        this.#refuse(each, deadHost.host, outcome.error.message, FENCING_FAILED_CODE),
      );
    }
    deadHost.phases.enter('fenced');
    return this.#answer(deadHost, waiting);
  }

  #answer(deadHost: DeadHost<Asker>, requests: readonly FenceRequest<Asker>[]): Effects<Asker> {
    const { host: owner, bootCount, vmsAtFencingStart } = deadHost;
    return requests.map((request) => {
      const { vm, asker } = request;
      const epoch = vmsAtFencingStart.find((entry) => entry.vm === vm)?.epoch;
      if (epoch !== undefined) {
        return { type: 'answer', asker, outcome: succeeded({ owner, epoch, bootCount }) };
      }
      if (deadHost.phases.is('fenced')) this.#retryLater(deadHost);
      return this.#refuse(
        request,
        owner,
        `"${vm}" arrived there after the fencing command started`,
      );
    });
  }

  #whyNobodyIsFenced(): string {
    return this.#knowledge.log().suspension.isActive ? IS_SUSPENDED : NO_QUORUM;
  }

  #retryLater(deadHost: DeadHost<Asker>): void {
    deadHost.phases.enter('dead');
    deadHost.waitingSinceUs = this.#clock.nowUs;
  }

  #isInShutdownGrace(host: string): boolean {
    return this.#shutdownWaitMs(host) > 0;
  }

  #shutdownWaitMs(host: string): number {
    return shutdownWaitMs(this.#knowledge.hostRecordOf(host), this.#settings.shutdownMs);
  }

  /** A host that is being fenced, or was, has had its time. */
  #remainingUs({ phases, waitingSinceUs }: DeadHost<Asker>): number {
    if (!phases.is('dead')) return 0;
    return Math.max(0, this.#settings.afterMs * 1000 - this.#clock.elapsedSince(waitingSinceUs));
  }

  #refuse(
    { vm, asker }: FenceRequest<Asker>,
    owner: string,
    why: string,
    code: ErrorCode = 'ERR_DWCP_NOT_OWNER',
  ): HostFencerEffect<Asker> {
    const what = `"${vm}" cannot fail over until "${this.#knowledge.self}" is sure that "${owner}" is powered off: ${why}`;
    return {
      type: 'answer',
      asker,
      outcome: failed(
        new DwcpError(code, what, {
          hint: `Failover is retried automatically. If it keeps failing, check the fencing settings of ${this.#knowledge.self}.`,
        }),
      ),
    };
  }
}

function hostMayBeHealthyError(host: string): DwcpError {
  const what = `"${host}" is not fenced: its certificate or CRL was expiring, so it may still run its VMs`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: `Renew them on ${host}. If it is really off, see: dwcp host claim --help`,
  });
}
