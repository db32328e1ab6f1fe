/**
 * Wraps the `Ownership` interface with the extra steps that PBFT needs, so that migration code is
 * the same under Raft and PBFT. The source logs that its VM is frozen (`fence`), the destination's
 * commit waits for that entry, and no VM may migrate to a quarantined host.
 */

import type { ClusterEvent } from '../../ports/events.ts';
import type { HostRepute } from '../../ports/group/group.ts';
import type {
  CommandBatch,
  GroupView,
  Ownership,
  RunAttestations,
} from '../../ports/group/ownership.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { OwnershipAnswer, VmOwnership } from '../../ports/ownership/types.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import type { AppliedLog, OwnershipListener } from '../consensus/applied-log.ts';
import type { EraOwnership } from '../consensus/log-backed-ownership.ts';
import { describeProposal } from './proposals.ts';

/** How many frozen migrations are remembered. This is far more than a host runs at once. */
const FROZEN_MIGRATIONS_MAX = 1024;

interface WaitingCommit {
  readonly vm: string;
  readonly migrationId: string;
  readonly retry: () => void;
}

export class VerifyingOwnership implements Ownership {
  /** The hosts that are suspected or convicted of misbehaviour. Updated by `change-proposer.ts`. */
  reputes: readonly HostRepute[] = [];
  readonly runAttestations: RunAttestations | undefined;
  readonly #self: string;
  readonly #inner: EraOwnership;
  readonly #log: AppliedLog;
  /**
   * Migrations whose VM is frozen but whose `fence` entry has not been proposed. Raft needs no such
   * entry, but the engine may change before the commit.
   */
  #frozenMigrationIds: readonly string[] = [];
  /**
   * Migration commits that wait for the source to log that its VM is frozen. There is at most one
   * per incoming migration.
   */
  readonly #waitingCommits = new Set<WaitingCommit>();

  constructor(
    self: string,
    inner: EraOwnership,
    log: AppliedLog,
    runAttestations?: RunAttestations,
  ) {
    this.runAttestations = runAttestations;
    this.#self = self;
    this.#inner = inner;
    this.#log = log;
    // When the consensus engine changes, this listener is called for every VM as well.
    inner.onChange((_, now) => now !== null && this.#attestFrozen(now));
    log.entryListeners.push(() => this.#retryUnblockedCommits());
  }

  propose(
    commands: CommandBatch,
    timeoutMs: number | null,
    done: Completion<OwnershipAnswer>,
  ): void {
    const reputation = this.reputes.find(
      ({ host, isQuarantined }) =>
        isQuarantined && commands.some((each) => each.type === 'prepare' && each.to === host),
    );
    if (reputation) return done(failed(hostQuarantinedError(reputation)));
    const command = commands.at(-1) ?? commands[0];
    const onAnswer: typeof done = (outcome) => {
      const code = outcome.ok && !outcome.value.ok ? outcome.value.code : null;
      if (code === 'notVouched' && command.type === 'claim') {
        // The log wants vouches even for a repeated claim, although the first has used them up. Every
        // other claim of an earlier epoch gets `otherEpoch`. The log's answer must stay as it is,
        // because replicas of all releases have to agree on it.
        const vm = outcome.ok ? outcome.value.vm : null;
        const isRepeatedClaim = vm?.owner === command.host && vm.epoch === command.epoch + 1;
        return done(
          isRepeatedClaim
            ? succeeded({ ok: true, vm })
            : failed(this.#claimNotVouchedError(command.vm)),
        );
      }
      if (code !== 'notFenced' || command.type !== 'commit') return done(outcome);
      this.#waitingCommits.add({
        ...command,
        retry: () => this.propose(commands, timeoutMs, done),
      });
      this.#retryUnblockedCommits();
    };
    this.#inner.propose(commands, timeoutMs, onAnswer);
  }

  wake(): void {
    this.#inner.wake?.();
  }

  confirmCurrent(done: Completion<boolean>): void {
    if (this.#isUnderPbft || this.#inner.confirmCurrent === undefined) done(succeeded(false));
    else this.#inner.confirmCurrent(done);
  }

  recordFreeze(migrationId: string): void {
    this.#frozenMigrationIds = [...this.#frozenMigrationIds, migrationId].slice(
      -FROZEN_MIGRATIONS_MAX,
    );
    if (this.#isUnderPbft) for (const vm of this.list()) this.#attestFrozen(vm);
  }

  get(vm: string): VmOwnership | null {
    return this.#inner.get(vm);
  }

  list(): readonly VmOwnership[] {
    return this.#inner.list();
  }

  onChange(listener: OwnershipListener): void {
    this.#inner.onChange(listener);
  }

  hasCaughtUp(): boolean {
    return this.#inner.hasCaughtUp?.() ?? true;
  }

  events(): readonly ClusterEvent[] {
    return this.#inner.events?.() ?? [];
  }

  isStopping(vm: string): boolean {
    return this.#inner.isStopping(vm);
  }

  history(vm: string): VmHistory | null {
    return this.#inner.history(vm);
  }

  highestRetiredEpoch(): number {
    return this.#inner.highestRetiredEpoch();
  }

  group(): GroupView {
    const { era, votesByProposal, votesNeeded: needed } = this.#log.machine.eraVoting;
    const { engine, number, sinceMs, why } = era;
    const proposals = votesByProposal.map((supportingVotes) => ({
      what: describeProposal(supportingVotes[0].proposal),
      by: supportingVotes.map(({ host }) => host),
      needed,
    }));
    const consensus = {
      engine,
      era: number,
      sinceMs: sinceMs || null,
      why,
      motions: proposals,
      reputes: this.reputes,
    };
    return { ...this.#inner.group(), consensus };
  }

  get #isUnderPbft(): boolean {
    return this.#log.machine.eraVoting.era.engine === 'pbft';
  }

  /**
   * Under PBFT, logs that this host has frozen a migrating VM (the `fence` entry). The result is
   * ignored: if the entry is lost, the destination cannot commit and the source aborts.
   */
  #attestFrozen({ vm, epoch, owner, migration }: VmOwnership): void {
    if (!this.#isUnderPbft || owner !== this.#self || migration === null) return;
    const inFavourOf = migration.migrationId;
    if (!this.#frozenMigrationIds.includes(inFavourOf)) return;
    this.#frozenMigrationIds = this.#frozenMigrationIds.filter((id) => id !== inFavourOf);
    this.#inner.propose(
      [{ type: 'attestFreeze', vm, epoch, host: owner, inFavourOf }],
      null,
      () => {},
    );
  }

  #retryUnblockedCommits(): void {
    for (const commit of this.#waitingCommits) {
      const { vm, migrationId, retry } = commit;
      const isMigrationPending =
        this.#isUnderPbft && this.get(vm)?.migration?.migrationId === migrationId;
      if (isMigrationPending && !this.#log.machine.attestations.isFreezeAttested(vm, migrationId))
        continue;
      this.#waitingCommits.delete(commit);
      retry();
    }
  }

  #claimNotVouchedError(vm: string): DwcpError {
    const missingVouchCount = this.#log.machine.attestations.countMissingClaimAttestations(
      vm,
      this.#self,
    );
    return new DwcpError(
      'ERR_DWCP_CONSENT',
      `under consensus "pbft", other voters must confirm that the host that owns "${vm}" is powered off before another host may take the VM over`,
      {
        hint: `On ${missingVouchCount} more of the voters run: ${shell`dwcp group vouch ${vm} --for ${this.#self} --host-is-fenced`}. Then claim it again.`,
      },
    );
  }
}

function hostQuarantinedError({ host, convictedOf, suspectedOf }: HostRepute): DwcpError {
  const why =
    convictedOf === null
      ? `this host suspects it of misbehaving (${suspectedOf})`
      : `this host has proof that it lied to other hosts (${convictedOf})`;
  return new DwcpError(
    'ERR_DWCP_QUARANTINE',
    `no VM may migrate to "${host}", which is in quarantine: ${why}`,
    {
      hint: 'Choose another destination. "dwcp status" shows what that host did. A suspicion fades with time, but a proof does not. To turn quarantine off, set group.quarantineAt to 0.',
    },
  );
}
