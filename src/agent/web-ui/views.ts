/** The data behind the web UI. Each view is a list of documents with stable names. */

import { actorsByNode } from '../../actors/assembly/node-actors.ts';
import { isUnfinished } from '../../actors/view/view.ts';
import type { DwcpNode } from '../../api/node.ts';
import type { GroupMember, MigrationStatus, PeerStatus } from '../../api.ts';
import { formatAddress } from '../../util/input/address.ts';
import { healthOf } from '../health.ts';
import { clusterVms } from '../inventory.ts';
import { describeStep } from '../migration-text.ts';
import { isUnreachable } from '../vm-problems.ts';
import { MigrationSummarizer, type MigrationSummary } from './migration-summarizer.ts';
import type { OtherHosts } from './other-hosts.ts';
import type { WebUiAction } from './permissions.ts';

export const VIEWS = ['moves', 'vms', 'inventory', 'unmanaged', 'hosts', 'group'] as const;
export type View = (typeof VIEWS)[number];

/** The JSON objects that the web UI displays, keyed by `view/name`. */
export type Documents = ReadonlyMap<string, object>;

/** How many of the most recently finished migrations are shown. */
const ENDED_MIGRATIONS_MAX = 100;

export class WebUiViewBuilder {
  readonly #node: DwcpNode;
  readonly #actions: readonly WebUiAction[];
  #summarizers = new Map<string, MigrationSummarizer>();
  readonly #otherHosts: OtherHosts;

  constructor(node: DwcpNode, actions: readonly WebUiAction[], otherHosts: OtherHosts) {
    this.#node = node;
    this.#actions = actions;
    this.#otherHosts = otherHosts;
  }

  all(nowMs: number): Documents {
    return new Map(VIEWS.flatMap((view) => [...this.#documents(view, nowMs)]));
  }

  list(view: View, nowMs: number): readonly object[] {
    return [...this.#documents(view, nowMs).values()];
  }

  #documents(view: View, nowMs: number): Documents {
    const entries = {
      moves: () => this.#migrationDocuments(nowMs),
      vms: () => this.#vmDocuments(),
      inventory: () => this.#inventoryDocuments(),
      unmanaged: () =>
        this.#node.domains.unmanaged().map((each) => [`${each.host}/${each.name}`, each] as const),
      hosts: () => this.#hosts(),
      group: () => this.#groupDocuments(),
    };
    return new Map(entries[view]().map(([name, document]) => [`${view}/${name}`, document]));
  }

  #migrationDocuments(nowMs: number): readonly (readonly [string, object])[] {
    const all = this.#node.migrations();
    const ended = all.filter((each) => !isUnfinished(each)).slice(-ENDED_MIGRATIONS_MAX);
    const running = [...all.filter(isUnfinished), ...this.#remoteMigrations()];
    const summarizers = new Map<string, MigrationSummarizer>();
    const migrations = [...running, ...ended.reverse()].map((migration) => {
      const name = `${migration.migrationId}-${migration.side}`;
      const summarizer = this.#summarizers.get(name) ?? new MigrationSummarizer();
      summarizers.set(name, summarizer);
      return [name, migrationDocument(migration, summarizer.tell(migration, nowMs))] as const;
    });
    this.#summarizers = summarizers;
    return migrations;
  }

  /** Another host's answer is up to a second old, so the log decides whether its migration still runs. */
  #remoteMigrations(): readonly MigrationStatus[] {
    const ownerByVm = new Map(this.#node.owners().map((owner) => [owner.vm, owner]));
    return this.#otherHosts
      .latest()
      .outgoing.filter(
        ({ guest, to, isWaiting }) => isWaiting || ownerByVm.get(guest)?.movingTo === to,
      );
  }

  #vmDocuments(): readonly (readonly [string, object])[] {
    const localGuests = new Map(this.#node.guests().map((guest) => [guest.name, guest]));
    const owned = this.#node.owners().map(({ vm, owner, epoch, movingTo }) => {
      const guest = localGuests.get(vm);
      localGuests.delete(vm);
      return [vm, { vm, owner, epoch, movingTo, ...guestFields(guest) }] as const;
    });
    // A VM may exist on this host before the replicated log lists it.
    const vmsMissingFromLog = [...localGuests.values()].map((guest) => {
      const { name: vm, epoch } = guest;
      return [vm, { vm, owner: null, epoch, movingTo: null, ...guestFields(guest) }] as const;
    });
    return [...owned, ...vmsMissingFromLog];
  }

  #inventoryDocuments(): readonly (readonly [string, object])[] {
    return clusterVms(this.#node, this.#otherHosts.latest()).map((vm) => [vm.name, vm]);
  }

  #hosts(): readonly (readonly [string, object])[] {
    const members = new Map(this.#membersWithAddresses().map((member) => [member.host, member]));
    const links = new Map(this.#node.peers().map((peer) => [peer.id, linkDocument(peer)]));
    const ownerByVm = new Map(this.#node.owners().map(({ vm, owner }) => [vm, owner]));
    return [...new Set([...members.keys(), ...links.keys()])].map((host) => [
      host,
      { host, ...memberFields(members.get(host), ownerByVm), link: links.get(host) ?? null },
    ]);
  }

  /** The log has no addresses of the initial hosts, which know each other from their configuration. */
  #membersWithAddresses(): readonly GroupMember[] {
    const peers = actorsByNode.get(this.#node)?.peers;
    const addresses = new Map(peers?.list().map((peer) => [peer.id, formatAddress(peer)]));
    if (peers?.own) addresses.set(this.#node.id, formatAddress(peers.own));
    return this.#node.groupMembers().map((member) => ({
      ...member,
      address: member.address ?? addresses.get(member.host) ?? null,
    }));
  }

  #groupDocuments(): readonly (readonly [string, object])[] {
    const { id } = this.#node;
    return [
      [
        'group',
        {
          node: id,
          ...this.#node.group(),
          warnings: this.#node.warnings(),
          health: healthOf(this.#node),
          actions: this.#actions,
          lastEventId: actorsByNode.get(this.#node)?.events.lastId ?? 0,
        },
      ],
    ];
  }
}

function migrationDocument(migration: MigrationStatus, summary: MigrationSummary): object {
  const { migrationId, guest, from, to, side, phase, round, reason, error } = migration;
  const { remainingBytes, totalBytes, dirtyBytesPerSec, goodputBytesPerSec, maxBandwidth } =
    migration;
  return {
    migrationId,
    vm: guest,
    from,
    to,
    side,
    phase,
    step: describeStep(migration),
    isWaiting: migration.isWaiting,
    isFinished: !isUnfinished(migration),
    round,
    reason,
    ...summary,
    remainingBytes,
    totalBytes,
    dirtyBytesPerSec,
    goodputBytesPerSec,
    maxBandwidth,
    hold: migration.hold,
    downtimeMs: migration.receipt?.isStopped ? null : (migration.receipt?.stoppedMs ?? null),
    unverifiedReason: migration.receipt?.unverifiedReason ?? null,
    error,
  };
}

/** All fields are null for a VM on another host, because only that host's agent can inspect the VM. */
function guestFields(guest: ReturnType<DwcpNode['guests']>[number] | undefined): object {
  const { state = null, memoryBytes = null, workload = null } = guest ?? {};
  const kind = guest?.isDomain ? 'libvirt' : (guest?.kind ?? null);
  return { state, kind, memoryBytes, longestGapMs: workload?.longestGapMs ?? null };
}

/** All fields are null for a peer that the log does not list. */
function memberFields(
  member: GroupMember | undefined,
  ownerByVm: ReadonlyMap<string, string>,
): object {
  const { vote = null, health = null, address = null, vms, record = null } = member ?? {};
  // Leave out the age of the host's status record. It changes constantly, so every update sent to
  // the browser would have to include every host.
  const recordWithoutAge = record && { ...record, ageMs: undefined };
  return {
    vote,
    health,
    address,
    // A member also lists the VMs that it is receiving, which would count on two hosts.
    vms: vms?.filter((vm) => ownerByVm.get(vm) === member?.host).length ?? null,
    isUp: member === undefined ? null : !isUnreachable(member),
    record: recordWithoutAge,
    ...(member?.isDrained && { isDrained: true }),
    ...(member?.isWitness && { isWitness: true }),
    ...(member?.isOlder && { isOlder: true }),
  };
}

function linkDocument(peer: PeerStatus): object {
  const { connected, mode, modePolicy, encryption, transport, streams } = peer;
  const { wireBytesSent, wireBytesReceived, maxBandwidth, problem } = peer;
  const traffic = { transport, streams, wireBytesSent, wireBytesReceived, maxBandwidth };
  return { connected, mode, modePolicy, encryption, ...traffic, problem };
}
