/** Decides whether libvirt may give a managed domain a QEMU on this host. */
import type { HookQuestion } from '../../ports/domains.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import type { VmOwnership } from '../../ports/ownership/types.ts';
import { DwcpError } from '../../util/errors.ts';
import { shellQuote } from '../../util/input/name.ts';
import { element, find, withChild } from './xml.ts';

export const MIGRATION_ELEMENT = 'dwcp:migration';

/**
 * Marks the XML of an incoming migration. libvirt asks the hook the same question for a migration
 * as for `virsh start`, which must not pass just because this host is a prepared destination.
 */
export function withMigrationId(domain: XmlElement, migrationId: string): XmlElement {
  const mark = element(MIGRATION_ELEMENT, { 'xmlns:dwcp': 'urn:dwcp' }, migrationId);
  return withChild(domain, withChild(find(domain, 'metadata') ?? element('metadata'), mark));
}

/** What the log says about the domain with the UUID in question. */
export interface HookFacts {
  readonly self: string;
  readonly vm: string;
  readonly entry: VmOwnership | null;
  /** The host whose libvirt has the current definition; null if that is unknown. */
  readonly home: string | null;
  /** This agent has asked libvirt to start the domain, and waits for the answer. */
  readonly isStarting: boolean;
}

export type HookVerdict =
  | { readonly type: 'allow' }
  /** An operator starts a stopped domain. That is allowed once this host has registered it. */
  | { readonly type: 'register' }
  | { readonly type: 'refuse'; readonly error: DwcpError };

export function isPreparedHere(
  { migrationId }: HookQuestion,
  { self, entry }: Pick<HookFacts, 'self' | 'entry'>,
): boolean {
  return entry?.migration?.to === self && entry.migration.migrationId === migrationId;
}

/** The facts must be those of a log that has caught up since the question was asked. */
export function hookVerdict(question: HookQuestion, facts: HookFacts): HookVerdict {
  const { self, vm, entry, home, isStarting } = facts;
  const name = shellQuote(vm);
  if (question.name !== vm) {
    const hint = `Give it that name again, or remove it from the cluster: dwcp vm undefine ${name}`;
    return refuse(`"${question.name}" has the UUID of the cluster's VM "${vm}"`, hint);
  }
  if (isPreparedHere(question, facts)) return { type: 'allow' };
  if (entry?.migration) {
    const what = `"${vm}" is migrating from "${entry.owner}" to "${entry.migration.to}"`;
    return refuse(what, 'See the migration with: dwcp migrations');
  }
  if (entry !== null && entry.owner !== self) {
    const what = `"${vm}" is owned by "${entry.owner}", so it may not start on "${self}"`;
    return refuse(what, `To bring it here, run there: dwcp migrate ${name} --to ${self}`);
  }
  if (entry !== null && isStarting) return { type: 'allow' };
  if (home === self) return { type: 'register' };
  const what = `"${vm}" last ran on another host, so its definition on "${self}" may be out of date`;
  return refuse(what, `Start it with: dwcp vm start ${name} --on ${self}`);
}

function refuse(what: string, hint: string): HookVerdict {
  return { type: 'refuse', error: new DwcpError('ERR_DWCP_NOT_OWNER', what, { hint }) };
}
