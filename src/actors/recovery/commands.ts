/** Spawns the actors of recovery, and offers its commands in callback form and as promises. */
import type { DwcpNode, GroupChange } from '../../api.ts';
import type { GroupMember } from '../../ports/group/group.ts';
import type { ClusterRecovery, RecoveryReport } from '../../ports/recovery.ts';
import { type Completion, failed, outcomeOf, succeeded } from '../../util/errors.ts';
import { accept } from '../../util/input/form.ts';
import { nodeId, operatorName } from '../../util/input/name.ts';
import type { OpenCalls } from '../../util/open-calls.ts';
import { notNow } from '../calls.ts';
import type { OpenedGroup } from '../era/open.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { Drains } from '../placement/drains.ts';
import type { PeerLinks, Router } from '../router.ts';
import { type BackupParts, Backups } from './backups.ts';
import { type RecovererMessage, type RecovererParts, recovererActor } from './recoverer.ts';
import { type RejoinerParts, rejoinerActor } from './rejoiner.ts';

export interface RecoveryParts
  extends Omit<RecovererParts, 'send' | 'directoryId'>,
    Omit<RejoinerParts, 'isJoined'>,
    Omit<BackupParts, 'olderHosts'> {
  readonly boot: OpenedGroup['boot'];
  readonly links: PeerLinks;
  readonly router: Router;
  readonly drains: Drains;
  readonly commands: {
    changeGroup(change: GroupChange, done: Completion<readonly GroupMember[]>): void;
  };
  readonly members: () => readonly GroupMember[];
}

const PATH = 'recovery';

/** Releases before 0.2.0 do not know that a restored VM waits for `vm confirm`. They report 0.1.0, or nothing. */
export function startsUnconfirmedVms({ isOlder, record }: GroupMember): boolean {
  return isOlder === true && (record?.versions['dwcp']?.startsWith('0.1.') ?? true);
}

export class RecoveryCommands {
  readonly backups: Backups;
  readonly #parts: RecoveryParts;
  readonly #recoverer: ActorRef<RecovererMessage>;

  constructor(host: ActorHost, parts: RecoveryParts) {
    const { boot, links, router, members } = parts;
    this.#parts = parts;
    const olderHosts = () =>
      members().flatMap((each) => (startsUnconfirmedVms(each) ? each.host : []));
    this.backups = new Backups({ ...parts, olderHosts });
    this.#recoverer = host.spawn(
      recovererActor({
        ...parts,
        directoryId: boot.cluster.known.directoryId,
        send: (peer, body) => links.send(peer, { from: PATH, to: PATH, body }),
      }),
    );
    router.register(PATH, this.#recoverer, 'lose');
    if (boot.isRejoining) host.spawn(rejoinerActor({ ...parts, isJoined: boot.isJoined }));
  }

  recover(said: string, isDryRun: boolean, done: Completion<RecoveryReport>): void {
    const operator = outcomeOf(() => accept(operatorName, 'the operator', said));
    if (!operator.ok) return done(operator);
    const order = { type: 'recover', operator: operator.value, isDryRun, done } as const;
    if (this.#recoverer.tell(order) !== 'accepted') done(failed(notNow(this.#parts.self)));
  }

  addWitness(said: string, done: Completion<readonly GroupMember[]>): void {
    const { drains, commands, members } = this.#parts;
    const host = outcomeOf(() => accept(nodeId, 'the host', said));
    if (!host.ok) return done(host);
    drains.closeWitness(host.value, (closed) => {
      if (!closed.ok) return done(closed);
      commands.changeGroup({ type: 'add', host: host.value }, (added) => {
        done(added.ok ? succeeded(members()) : added);
      });
    });
  }

  face(calls: OpenCalls, documents: DwcpNode['documents']): ClusterRecovery {
    return {
      recover: (operator, { isDryRun = false } = {}) =>
        calls.begin((done) => this.recover(operator, isDryRun, done)),
      backup: () => calls.begin((done) => this.backups.take(done)),
      backupInParts: () => calls.begin((done) => this.backups.takeInParts(done)),
      restore: (text) => calls.begin((done) => this.backups.restore(text, documents, done)),
      confirm: (vms) => calls.begin((done) => this.backups.confirm(vms, done)),
      addWitness: (host) => calls.begin((done) => this.addWitness(host, done)),
    };
  }
}
