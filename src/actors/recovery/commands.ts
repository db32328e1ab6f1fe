/** Spawns the actors of recovery, and offers its commands in callback form and as promises. */

import type { DwcpNode } from '../../api/node.ts';
import type { GroupChange } from '../../api.ts';
import type { GroupMember } from '../../ports/group/group.ts';
import type { ClusterRecovery, RecoveryReport } from '../../ports/recovery.ts';
import { type Completion, failed, outcomeOf, succeeded } from '../../util/errors.ts';
import { nodeId, operatorName } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import type { PendingCalls } from '../../util/pending-calls.ts';
import { agentUnavailableError } from '../calls.ts';
import type { OpenedGroup } from '../era/open.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { Drains } from '../placement/drains.ts';
import type { PeerLinks, Router } from '../router.ts';
import { type BackupDependencies, Backups } from './backups.ts';
import { type RecovererDependencies, type RecovererMessage, recovererActor } from './recoverer.ts';
import { type RejoinerDependencies, rejoinerActor } from './rejoiner.ts';

export interface RecoveryDependencies
  extends Omit<RecovererDependencies, 'send' | 'directoryId'>,
    Omit<RejoinerDependencies, 'isJoined'>,
    BackupDependencies {
  readonly boot: OpenedGroup['boot'];
  readonly links: PeerLinks;
  readonly router: Router;
  readonly drains: Drains;
  readonly commands: {
    changeGroup(change: GroupChange, done: Completion<readonly GroupMember[]>): void;
  };
  readonly members: () => readonly GroupMember[];
}

const RECOVERY_ROUTE_PREFIX = 'recovery';

export class RecoveryCommands {
  readonly backups: Backups;
  readonly #dependencies: RecoveryDependencies;
  readonly #recoverer: ActorRef<RecovererMessage>;

  constructor(host: ActorHost, dependencies: RecoveryDependencies) {
    const { boot, links, router } = dependencies;
    this.#dependencies = dependencies;
    this.backups = new Backups(dependencies);
    this.#recoverer = host.spawn(
      recovererActor({
        ...dependencies,
        directoryId: boot.cluster.introduction.directoryId,
        send: (peer, body) =>
          links.send(peer, { from: RECOVERY_ROUTE_PREFIX, to: RECOVERY_ROUTE_PREFIX, body }),
      }),
    );
    router.register(RECOVERY_ROUTE_PREFIX, this.#recoverer, 'lose');
    if (boot.isRejoining) host.spawn(rejoinerActor({ ...dependencies, isJoined: boot.isJoined }));
  }

  recover(input: string, isDryRun: boolean, done: Completion<RecoveryReport>): void {
    const operator = outcomeOf(() => validateInput(operatorName, 'the operator', input));
    if (!operator.ok) return done(operator);
    const order = { type: 'recover', operator: operator.value, isDryRun, done } as const;
    if (this.#recoverer.tell(order) !== 'accepted')
      done(failed(agentUnavailableError(this.#dependencies.self)));
  }

  addWitness(input: string, done: Completion<readonly GroupMember[]>): void {
    const { drains, commands, members } = this.#dependencies;
    const host = outcomeOf(() => validateInput(nodeId, 'the host', input));
    if (!host.ok) return done(host);
    drains.markAsWitness(host.value, (markOutcome) => {
      if (!markOutcome.ok) return done(markOutcome);
      commands.changeGroup({ type: 'add', host: host.value }, (added) => {
        done(added.ok ? succeeded(members()) : added);
      });
    });
  }

  createFacade(calls: PendingCalls, documents: DwcpNode['documents']): ClusterRecovery {
    return {
      recover: (operator, { isDryRun = false } = {}) =>
        calls.begin((done) => this.recover(operator, isDryRun, done)),
      backup: () => calls.begin((done) => this.backups.take(done)),
      backupInParts: () => calls.begin((done) => this.backups.takeBackupInParts(done)),
      restore: (text) => calls.begin((done) => this.backups.restore(text, documents, done)),
      confirm: (vms) => calls.begin((done) => this.backups.confirmVmsAreOff(vms, done)),
      addWitness: (host) => calls.begin((done) => this.addWitness(host, done)),
    };
  }
}
