/** Spawns the actors of recovery, and offers its commands in callback form and as promises. */

import type { DwcpNode } from '../../api/node.ts';
import type { GroupMember } from '../../ports/group/group.ts';
import type { ClusterRecovery, RecoveryReport } from '../../ports/recovery.ts';
import type { Completion } from '../../util/errors.ts';
import { refuseUnknownOptions } from '../../util/input/options.ts';
import { nodeId, operatorName } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import type { PendingCalls } from '../../util/pending-calls.ts';
import { call, runStepsWithoutClock, type Steps } from '../../util/steps.ts';
import { tellCommand } from '../ask.ts';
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

  recover(operator: string, isDryRun: boolean, done: Completion<RecoveryReport>): void {
    const { self } = this.#dependencies;
    tellCommand(self, this.#recoverer, { type: 'recover', operator, isDryRun, done }, done);
  }

  *#addWitness(input: string): Steps<readonly GroupMember[]> {
    const { self, drains, changes, members } = this.#dependencies;
    const host = validateInput(nodeId, 'the host', input);
    yield* call<void>((done) => drains.markAsWitness(host, done));
    const change = { type: 'add', host } as const;
    yield* call((done) => tellCommand(self, changes, { type: 'change', change, done }, done));
    return members();
  }

  createFacade(calls: PendingCalls, documents: DwcpNode['documents']): ClusterRecovery {
    return {
      recover: (operator, options) =>
        calls.begin((done) => {
          refuseUnknownOptions(options, ['isDryRun']);
          const name = validateInput(operatorName, 'the operator', operator);
          this.recover(name, options?.isDryRun ?? false, done);
        }),
      backup: () => calls.begin((done) => this.backups.take(done)),
      backupInParts: () => calls.begin((done) => this.backups.takeBackupInParts(done)),
      restore: (text) => calls.begin((done) => this.backups.restore(text, documents, done)),
      confirm: (vms) => calls.begin((done) => this.backups.confirmVmsAreOff(vms, done)),
      addWitness: (host) =>
        calls.begin((done) => runStepsWithoutClock(this.#addWitness(host), done)),
    };
  }
}
