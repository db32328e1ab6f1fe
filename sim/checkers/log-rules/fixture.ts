/** A scratch copy of a state that the log has reached, on which a rule tries commands. */

import type { OwnershipCommand, VmOwnership } from '../../../src/ports/ownership/types.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';

export type LogRules = Readonly<Record<string, (fixture: LogFixture) => void>>;

type Command<T> = Extract<OwnershipCommand, { readonly type: T }>;

/** Two hosts that each trial adds, so that nothing else depends on them. */
export const NEWCOMER = 'newcomer';
export const BYSTANDER = 'bystander';

export class LogFixture {
  readonly log: OwnershipMachine;
  /** A VM that has an owner and no migration. */
  readonly vm: string;
  /** The first thing that went against the rule. */
  finding: string | null = null;

  constructor(original: OwnershipMachine, vm: string) {
    const { eraVoting, hosts } = original;
    this.vm = vm;
    this.log = new OwnershipMachine({
      engine: eraVoting.era.engine,
      initialVoters: hosts.initialVoters,
    });
    this.log.restore(original.encode());
    this.log.attestations.forget(() => true);
    for (const host of [NEWCOMER, BYSTANDER]) this.accepts({ type: 'join', host });
    // Each rule begins with failover allowed. One of them suspends it again.
    this.log.suspension.forgetAwayHosts();
    this.log.suspension.applyOrder({ type: 'suspend', host: NEWCOMER, isSuspended: false });
  }

  get isPbft(): boolean {
    return this.log.eraVoting.era.engine === 'pbft';
  }

  /** The VM's present owner and epoch, as commands name them. */
  get run(): { readonly vm: string; readonly host: string; readonly epoch: number } {
    const { vm, owner: host, epoch } = this.log.get(this.vm) as VmOwnership;
    return { vm, host, epoch };
  }

  expect(holds: boolean, otherwise: string): void {
    if (!holds) this.finding ??= otherwise;
  }

  accepts(command: OwnershipCommand): void {
    const answer = this.log.apply(command);
    if (!answer.ok) this.finding ??= `the log refuses ${JSON.stringify(command)}: ${answer.code}`;
  }

  refuses(command: OwnershipCommand): void {
    if (this.log.apply(command).ok) this.finding ??= `the log accepts ${JSON.stringify(command)}`;
  }

  prepare(to: string = NEWCOMER): Command<'prepare'> {
    const { vm, host: from, epoch } = this.run;
    return { type: 'prepare', vm, epoch, migrationId: `trial ${epoch}`, from, to };
  }

  /** Prepares a migration and freezes its source. Returns the commit, which is yet to be applied. */
  switchOver(prepare: Command<'prepare'> = this.prepare()): Command<'commit'> {
    const { migrationId, to: host } = prepare;
    this.accepts(prepare);
    this.accepts({ type: 'attestFreeze', ...this.run, inFavourOf: migrationId });
    return { type: 'commit', ...this.run, migrationId, host };
  }

  /** Has every voter vouch for the newcomer. Returns its claim, which is yet to be applied. */
  attestedClaim(): Command<'claim'> {
    for (const host of this.log.hosts.voters())
      this.accepts({ type: 'vouch', ...this.run, host, inFavourOf: NEWCOMER });
    return { type: 'claim', ...this.run, host: NEWCOMER, operator: 'fencing' };
  }

  /** The owner's report that the VM writes to this local file. */
  ran(file: string): Command<'ran'> {
    const image = { drive: 'trial', file, format: 'raw', backingFiles: [], isShared: false };
    return { type: 'ran', ...this.run, images: [image] };
  }
}
