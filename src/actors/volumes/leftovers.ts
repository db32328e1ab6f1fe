/**
 * Lists and deletes what VMs have left on this host. A file counts only while the log has its VM
 * elsewhere, and is deleted only if no host turns out to use it.
 */

import { findUserOf } from '../../hypervisors/vmm/volumes/inspect.ts';
import { LEFTOVERS_MAX, type LeftoverFile, type LeftoverStore } from '../../ports/leftovers.ts';
import type { UsedVolume, VolumeInspector } from '../../ports/volumes.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { overlaps } from '../../protocols/volumes/identity.ts';
import { DwcpError } from '../../util/errors.ts';
import { call, type Steps } from '../../util/steps.ts';
import type { VolumeRegistry } from './registry.ts';
import { type AskHosts, identifyTarget } from './target-users.ts';

export interface LeftoverDependencies {
  readonly self: string;
  readonly host: VolumeInspector;
  readonly store: LeftoverStore;
  readonly machine: () => Pick<OwnershipMachine, 'get' | 'histories'>;
  readonly registry: Pick<VolumeRegistry, 'vmExists' | 'isDeleted' | 'loggedVolumesFor'>;
  readonly peers: () => readonly string[];
  readonly ask: AskHosts;
}

export interface LeftoverQuery {
  /** Empty for all VMs. */
  readonly vm: string;
  /** Only of deleted VMs. */
  readonly onlyDeleted: boolean;
}

export class HostLeftovers {
  readonly #dependencies: LeftoverDependencies;

  constructor(dependencies: LeftoverDependencies) {
    this.#dependencies = dependencies;
  }

  *list({ vm: wanted, onlyDeleted }: LeftoverQuery): Steps<readonly LeftoverFile[]> {
    const { store, registry } = this.#dependencies;
    const vms = store
      .vms()
      .filter((vm) => (wanted === '' || vm === wanted) && (!onlyDeleted || registry.isDeleted(vm)))
      .filter((vm) => this.#isElsewhere(vm));
    const files = yield* call<readonly LeftoverFile[]>((done) => store.list(vms, done));
    if (files.length > LEFTOVERS_MAX)
      throw new DwcpError('ERR_DWCP_LIMIT', `it has more than ${LEFTOVERS_MAX}, so name a VM`);
    return files.filter((each) => !this.#isCurrentImage(each));
  }

  /** Returns every file, with `keptBecause` set for those that are still there. */
  *delete(vm: string): Steps<readonly LeftoverFile[]> {
    const { store } = this.#dependencies;
    const results: LeftoverFile[] = [];
    for (const leftover of yield* this.list({ vm, onlyDeleted: false })) {
      const mayDelete = (): boolean => this.#isElsewhere(vm) && !this.#isCurrentImage(leftover);
      const keptBecause =
        leftover.keptBecause ||
        (yield* this.#objectionOfLog(leftover)) ||
        (yield* this.#objectionOfLastHost(leftover)) ||
        (yield* this.#objectionOfPeers(leftover)) ||
        (yield* call<string>((done) => store.delete(leftover, mayDelete, done)));
      results.push({ ...leftover, keptBecause });
    }
    return results;
  }

  /** On a VM's last host, a record may be the mark of an aborted migration on the only copy. */
  #isElsewhere(vm: string): boolean {
    const { self, machine } = this.#dependencies;
    const [ownership, history] = [machine().get(vm), machine().histories.get(vm)];
    const hosts = [ownership?.owner, ownership?.migration?.to];
    return ![...hosts, history?.lastOwner, history?.unreportedOn].includes(self);
  }

  #isCurrentImage({ vm, file }: LeftoverFile): boolean {
    const { self, machine } = this.#dependencies;
    const images = machine().histories.get(vm)?.images ?? [];
    return images.some((image) => image.file === file && (image.host ?? self) === self);
  }

  /** It also knows the VMs of hosts that are down. */
  *#objectionOfLog({ vm, file }: LeftoverFile): Steps<string> {
    const { host, registry } = this.#dependencies;
    const used: readonly UsedVolume[] = yield* registry.loggedVolumesFor(vm).volumesOfOtherVms();
    const user = yield* findUserOf(host, file, used);
    return user === undefined ? '' : `"${user.vm}" uses it too`;
  }

  /** The VM's last host may have lost its copy since. */
  *#objectionOfLastHost({ vm, file, kind }: LeftoverFile): Steps<string> {
    const { machine, registry, ask } = this.#dependencies;
    const history = machine().histories.get(vm);
    if (!history || !registry.vmExists(vm)) return '';
    const { lastOwner, images } = history;
    const keepsPath = kind === 'state' || images.length === 0;
    for (const successor of keepsPath ? [file] : images.map((image) => image.file)) {
      const answers = yield* ask([lastOwner], { type: 'identifyTarget', file: successor });
      const found = answers.get(lastOwner);
      if (found?.ok && found.value !== null) continue;
      const why = found === undefined ? 'is unreachable' : `cannot find ${successor}`;
      return `it may be the only copy, because ${lastOwner} ${why}`;
    }
    return '';
  }

  /** Storage may be shared without anybody having declared it. */
  *#objectionOfPeers({ file, kind }: LeftoverFile): Steps<string> {
    const { host, peers, ask } = this.#dependencies;
    const target = yield* identifyTarget(host, file);
    if (target === null) return '';
    const users = yield* ask(peers(), { type: 'findTargetUser', target, except: '' });
    for (const [peer, user] of users) {
      if (!user.ok || user.value?.isUnreadable) return `${peer} cannot tell whether it uses it`;
      if (user.value !== null) return `"${user.value.vm}" uses it on ${peer}`;
    }
    if (kind !== 'state') return '';
    // State keeps its path, so a host that sees this very file has no other.
    for (const [peer, found] of yield* ask(peers(), { type: 'identifyTarget', file })) {
      if (!found.ok) return `${peer} cannot tell whether it uses it`;
      if (found.value && overlaps(found.value.identity, target.identity))
        return `${peer} sees the same file`;
    }
    return '';
  }
}
