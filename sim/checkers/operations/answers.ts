/** A command that reports success has done what it says. */

import type { ClaimReceipt, GroupChange, GroupMember, MigrationReceipt } from '../../../src/api.ts';
import type { VmPlace, VmSpec } from '../../../src/ports/vms.ts';
import type { Call } from '../../operations/operator/commands.ts';
import type { Site } from '../../operations/site/site.ts';

interface Boot {
  readonly vm: string;
  readonly host: string;
  readonly atUs: number;
  readonly spec: VmSpec;
}

interface History {
  readonly boots: Boot[];
  /**
   * For each definition: when its last `vm define` returned, and when a later definition had
   * certainly replaced it.
   */
  readonly definitions: Map<string, { endedUs: number; replacedUs: number }>;
  /** The definitions that the last backup may hold. */
  saved: { replacedUs: number }[];
  readonly cancelled: Set<string>;
}

export function watchAnswers(site: Site): void {
  const { journal, world } = site;
  const history: History = { boots: [], definitions: new Map(), saved: [], cancelled: new Set() };
  const never = Number.POSITIVE_INFINITY;
  journal.on('booting', ({ name: host }, { vm, spec }) => {
    history.boots.push({ vm, host, spec, atUs: world.nowUs });
  });
  journal.on('asked', (_, { call: { command } }) => {
    if (command.type !== 'define') return;
    history.definitions.set(keyOf(command.vm, command.spec), { endedUs: never, replacedUs: never });
  });
  journal.on('maybeLost', (_, { call: { command, beganUs } }) => {
    if (command.type !== 'define') return;
    for (const [key, known] of history.definitions)
      if (key.startsWith(`${command.vm} `) && known.replacedUs >= beganUs) known.replacedUs = never;
  });
  journal.on('answered', (_, { call, outcome }) => {
    const { command } = call;
    const defined =
      command.type === 'define' && history.definitions.get(keyOf(command.vm, command.spec));
    if (defined) defined.endedUs = world.nowUs;
    const lie = outcome.ok ? findFalseAnswer(site, history, call, outcome.value) : null;
    if (lie !== null)
      world.violate('answers', `${command.type} on ${call.host.name} succeeded, but ${lie}`);
  });
}

function findFalseAnswer(site: Site, history: History, call: Call, value: unknown): string | null {
  const { command, beganUs, host } = call;
  switch (command.type) {
    case 'define':
      for (const [key, known] of history.definitions) {
        if (!key.startsWith(`${command.vm} `) || known.endedUs >= beganUs) continue;
        known.replacedUs = Math.min(known.replacedUs, site.world.nowUs);
      }
      return null;
    case 'backup':
      history.saved = [...history.definitions.values()].filter(
        ({ replacedUs }) => replacedUs > beganUs,
      );
      return null;
    case 'restore':
      for (const known of history.saved) known.replacedUs = Number.POSITIVE_INFINITY;
      return null;
    case 'start':
      return findFalseStartAnswer(history, call, command.host, value as VmPlace);
    case 'stop':
    case 'alreadyOff': {
      const isBootedSince = history.boots.some(
        ({ vm, atUs }) => vm === command.vm && atUs >= beganUs,
      );
      const { runner } = site.agents.log.vm(command.vm);
      return runner === null || isBootedSince ? null : `${command.vm} still runs on ${runner.host}`;
    }
    case 'claim': {
      const { epoch } = value as ClaimReceipt;
      const entry = site.agents.node(host)?.ownership.get(command.vm);
      const isOwn = entry?.epoch !== epoch || entry.owner === host.name;
      return isOwn ? null : `${command.vm} belongs to ${entry.owner}`;
    }
    case 'cancel':
      history.cancelled.add(command.migrationId);
      return null;
    case 'migrate':
      return findFalseMigrationAnswer(site, history, call, value as MigrationReceipt);
    case 'group':
      return findFalseChangeAnswer(site, call, command.change, value as readonly GroupMember[]);
    default:
      return null;
  }
}

function findFalseStartAnswer(
  history: History,
  call: Call,
  wanted: string | undefined,
  place: VmPlace,
): string | null {
  const { vm, host } = place;
  if (wanted !== undefined && wanted !== host) return `${vm} started on ${host}, not on ${wanted}`;
  const boot = history.boots.findLast((each) => each.vm === vm && each.host === host);
  if (boot === undefined || boot.atUs < call.beganUs) return `${vm} has not booted on ${host}`;
  const replacedUs = history.definitions.get(keyOf(vm, boot.spec))?.replacedUs ?? call.beganUs;
  return replacedUs < call.beganUs ? `${vm} booted from a definition that had been replaced` : null;
}

function findFalseMigrationAnswer(
  site: Site,
  history: History,
  call: Call,
  receipt: MigrationReceipt,
): string | null {
  const { guest, from, migrationId, differentPages } = receipt;
  if (history.cancelled.has(migrationId)) return 'its cancellation had succeeded too';
  if (differentPages > 0) return `${guest} arrived different`;
  const left = site.copies.of(guest).find(({ process, bornUs }) => {
    return process.host === from && process.isExecuting && bornUs < call.beganUs;
  });
  return left === undefined ? null : `${guest} still runs on ${from}`;
}

function findFalseChangeAnswer(
  site: Site,
  call: Call,
  change: GroupChange,
  members: readonly GroupMember[],
): string | null {
  const voteOf = (name: string): string | undefined =>
    members.find(({ host }) => host === name)?.vote;
  const group = site.agents.node(call.host)?.ownership.group();
  if (change.type === 'consensus') {
    return group?.consensus?.engine === change.engine ? null : `the engine is not ${change.engine}`;
  }
  if (change.type === 'vouch' || change.type === 'withdraw') return null;
  // A host that leaves never sees the cluster without itself.
  if (change.type !== 'add' && change.host === call.host.name) return null;
  const newcomer = change.type === 'replace' ? change.by : change.host;
  const votes = voteOf(newcomer) === 'yes' && group?.voters.includes(newcomer) === true;
  if (change.type !== 'remove' && !votes) return `${newcomer} has no vote`;
  const stays =
    change.type !== 'add' && (voteOf(change.host) === 'yes' || group?.voters.includes(change.host));
  return stays ? `${change.host} still votes` : null;
}

function keyOf(vm: string, spec: VmSpec | null): string {
  return `${vm} ${spec?.kind === 'memory' ? spec.dirtyBytesPerSec : ''}`;
}
