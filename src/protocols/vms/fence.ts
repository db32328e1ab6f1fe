/**
 * Fencing: this host runs the fencing command itself to prove that a VM's owner is off. It never
 * relies on another host's report that the owner is dead.
 */

import type { VmOwnership } from '../../ports/ownership/types.ts';
import type { Fencing } from '../../ports/vms.ts';
import { DwcpError, type ErrorCode, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { Phases, type Transitions } from '../phases.ts';
import type { FenceProof, HostKnowledge } from './procedure.ts';

/**
 * `prove` asks for proof that a VM's owner is powered off, and `asker` identifies the caller to
 * answer. `look` only updates the list of dead hosts.
 */
export type FenceInput<Asker> = { readonly nowUs: number } & (
  | { readonly type: 'look' }
  | { readonly type: 'prove'; readonly vm: string; readonly asker: Asker }
  | { readonly type: 'commandEnded'; readonly run: number; readonly outcome: Outcome<void> }
);

export type FenceEffect<Asker> =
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

interface Question<Asker> {
  readonly vm: string;
  readonly asker: Asker;
}

interface Death<Asker> {
  readonly host: string;
  readonly phases: Phases<Phase>;
  /**
   * The dead host's count of agent starts. If it changes, the agent has restarted, and the host no
   * longer counts as dead.
   */
  readonly bootCount: number | undefined;
  dueUs: number;
  /** Why the last command failed. */
  failure?: string | undefined;
  /** The sequence number of the last fencing command run for this host; 0 before the first. */
  run: number;
  /**
   * The VMs that the host owned when its fencing command started. The command's success proves
   * nothing about VMs that the host acquired later.
   */
  vms: readonly VmOwnership[];
  /** The callers waiting for the running fencing command to end. Empty if none is running. */
  readonly waiting: Question<Asker>[];
}

type Effects<Asker> = readonly FenceEffect<Asker>[];

/**
 * How much longer a host that announced its shutdown is spared. The record's age travels with it,
 * so a new leader or a restarted agent comes to the same deadline.
 */
export function shutdownWaitMs(
  record: ReturnType<HostKnowledge['recordOf']>,
  limitMs: number,
): number {
  if (record?.shutdown === undefined || record.shutdown === 'poweringOff') return 0;
  return Math.max(0, limitMs - record.ageMs);
}

/** The code of a refusal because this host's command failed. Another host's may still work. */
export const COMMAND_FAILED = 'ERR_DWCP_FENCING';
/** The code of a refusal by a host that has no means of fencing at all. */
export const NO_COMMAND = 'ERR_DWCP_UNSUPPORTED';

export function hasFencing({ command, hosts }: Required<Fencing>): boolean {
  return command.length > 0 || Object.keys(hosts).length > 0;
}

export class Fence<Asker> {
  readonly #known: HostKnowledge;
  readonly #settings: Required<Fencing>;
  readonly #deaths = new Map<string, Death<Asker>>();
  #nowUs = 0;
  #runs = 0;

  constructor(known: HostKnowledge, settings: Required<Fencing>) {
    this.#known = known;
    this.#settings = settings;
  }

  /**
   * The hosts that have been dead long enough to be fenced (powered off): `fencing.afterMs` since
   * this host first saw them dead. A host stays due after a failed command, because a peer's may work.
   */
  get due(): readonly string[] {
    const deaths = [...this.#deaths.values()].filter(({ host }) => !this.#isAwaited(host));
    return deaths
      .filter(({ dueUs, failure }) => dueUs <= this.#nowUs || failure !== undefined)
      .map(({ host }) => host);
  }

  step(input: FenceInput<Asker>): Effects<Asker> {
    this.#nowUs = input.nowUs;
    const looked = this.#look();
    if (input.type === 'look') return looked;
    if (input.type === 'prove') return [...looked, ...this.#prove(input)];
    return [...looked, ...this.#commandEnded(input.run, input.outcome)];
  }

  #look(): Effects<Asker> {
    const { log, group, deadHosts } = this.#known;
    // Treat no host as dead in these cases: no fencing command is configured; there is no leader,
    // so this host may be the one that is cut off; or this host's state differs from the quorum's,
    // so it cannot tell who owns which VM.
    const { leader, cluster } = group();
    const isBlind = !hasFencing(this.#settings) || leader === null || cluster?.isOutvoted;
    const dead = isBlind ? [] : deadHosts();
    const effects = [...this.#deaths.values()]
      .filter(
        ({ host, bootCount }) =>
          !dead.includes(host) || log().bootOf(host)?.bootCount !== bootCount,
      )
      .flatMap((death) => this.#returned(death));
    for (const host of dead) if (!this.#deaths.has(host)) this.#died(host);
    return effects;
  }

  #died(host: string): void {
    this.#deaths.set(host, {
      host,
      phases: new Phases<Phase>('fencing', TRANSITIONS, 'dead'),
      bootCount: this.#known.log().bootOf(host)?.bootCount,
      dueUs: this.#afterPause(),
      run: 0,
      vms: [],
      waiting: [],
    });
  }

  #returned(death: Death<Asker>): Effects<Asker> {
    const { host, run, waiting, phases } = death;
    const wasFencing = phases.is('fencing');
    phases.enter('returned');
    this.#deaths.delete(host);
    const answers = waiting.map((each) => this.#refuse(each, host, 'that host came back'));
    // The host is alive again, so kill a running fencing command. It would power off a healthy host
    // together with its VMs.
    return wasFencing ? [{ type: 'killCommand', run }, ...answers] : answers;
  }

  #prove(question: Question<Asker>): Effects<Asker> {
    const log = this.#known.log();
    const owner = log.get(question.vm)?.owner ?? '';
    if (!hasFencing(this.#settings)) {
      return [this.#refuse(question, owner, 'fencing.command is not set', NO_COMMAND)];
    }
    const death = this.#deaths.get(owner);
    if (death?.failure !== undefined && this.#nowUs < death.dueUs) {
      return [this.#refuse(question, owner, death.failure, COMMAND_FAILED)];
    }
    if (death === undefined || this.#nowUs < death.dueUs) {
      return [this.#refuse(question, owner, 'fencing.afterMs has not passed')];
    }
    if (death.phases.is('fenced')) return this.#answer(death, [question]);
    if (death.phases.is('dead') && this.#isAwaited(owner)) {
      return [
        this.#refuse(
          question,
          owner,
          'it announced a shutdown, and fencing.shutdownMs has not passed',
        ),
      ];
    }
    if (death.phases.is('dead') && this.#known.recordOf(owner)?.hasExpiringCredentials) {
      return [{ type: 'answer', asker: question.asker, outcome: failed(mayBeHealthy(owner)) }];
    }
    if (this.#settings.command.length === 0 && !Object.hasOwn(this.#settings.hosts, owner)) {
      return [this.#refuse(question, owner, 'fencing.hosts does not list it', COMMAND_FAILED)];
    }
    death.waiting.push(question);
    if (death.phases.is('fencing')) return [];
    death.phases.enter('fencing');
    this.#runs += 1;
    death.run = this.#runs;
    death.vms = log.inUse(owner).filter((entry) => entry.owner === owner);
    return [{ type: 'runCommand', run: death.run, host: owner }];
  }

  #commandEnded(run: number, outcome: Outcome<void>): Effects<Asker> {
    const death = [...this.#deaths.values()].find((each) => each.run === run);
    // The host came back while the command ran.
    if (death === undefined) return [];
    const waiting = death.waiting.splice(0);
    death.failure = outcome.ok ? undefined : outcome.error.message;
    if (!outcome.ok) {
      this.#retryLater(death);
      return waiting.map((each) =>
        this.#refuse(each, death.host, outcome.error.message, COMMAND_FAILED),
      );
    }
    death.phases.enter('fenced');
    return this.#answer(death, waiting);
  }

  #answer(death: Death<Asker>, questions: readonly Question<Asker>[]): Effects<Asker> {
    const { host: owner, bootCount, vms } = death;
    return questions.map((question) => {
      const { vm, asker } = question;
      const epoch = vms.find((entry) => entry.vm === vm)?.epoch;
      if (epoch !== undefined) {
        return { type: 'answer', asker, outcome: succeeded({ owner, epoch, bootCount }) };
      }
      if (death.phases.is('fenced')) this.#retryLater(death);
      return this.#refuse(
        question,
        owner,
        `"${vm}" arrived there after the fencing command started`,
      );
    });
  }

  #retryLater(death: Death<Asker>): void {
    death.phases.enter('dead');
    death.dueUs = this.#afterPause();
  }

  #isAwaited(host: string): boolean {
    return shutdownWaitMs(this.#known.recordOf(host), this.#settings.shutdownMs) > 0;
  }

  #afterPause(): number {
    return this.#nowUs + this.#settings.afterMs * 1000;
  }

  #refuse(
    { asker }: Question<Asker>,
    owner: string,
    why: string,
    code: ErrorCode = 'ERR_DWCP_NOT_OWNER',
  ): FenceEffect<Asker> {
    const what = `"${this.#known.self}" has not fenced (powered off) "${owner}", so its VMs cannot fail over yet: ${why}`;
    return {
      type: 'answer',
      asker,
      outcome: failed(
        new DwcpError(code, what, {
          hint: `Failover is retried automatically. If it keeps failing, check the fencing settings of ${this.#known.self}.`,
        }),
      ),
    };
  }
}

function mayBeHealthy(host: string): DwcpError {
  const what = `"${host}" is not fenced: its certificate or CRL was expiring, so it may still run its VMs`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: `Renew them on ${host}. If it is really off, see: dwcp host claim --help`,
  });
}
