/** Decides whether libvirt may give a managed domain a QEMU on this host. */
import type { DomainStartQuery } from '../../ports/domains.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import type { VmOwnership } from '../../ports/ownership/types.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { element, find, replaceOrAppendChild } from './xml.ts';

export const MIGRATION_ID_ELEMENT = 'dwcp:migration';

/**
 * Marks the XML of an incoming migration. libvirt asks the hook the same question for a migration
 * as for `virsh start`, which must not pass just because this host is a prepared destination.
 */
export function withMigrationId(domain: XmlElement, migrationId: string): XmlElement {
  const idElement = element(MIGRATION_ID_ELEMENT, { 'xmlns:dwcp': 'urn:dwcp' }, migrationId);
  return replaceOrAppendChild(
    domain,
    replaceOrAppendChild(find(domain, 'metadata') ?? element('metadata'), idElement),
  );
}

/** What the log says about the domain with the UUID in question. */
export interface HookVerdictFacts {
  readonly self: string;
  readonly vm: string;
  readonly ownership: VmOwnership | null;
  /** The host whose libvirt has the current definition; null if that is unknown. */
  readonly currentDefinitionHost: string | null;
  /** This agent has asked libvirt to start the domain, and waits for the answer. */
  readonly isAgentStartingIt: boolean;
}

export type HookVerdict =
  | { readonly type: 'allow' }
  /** An operator starts a stopped domain. That is allowed once this host has registered it. */
  | { readonly type: 'register' }
  | { readonly type: 'refuse'; readonly error: DwcpError };

export function isPreparedDestination(
  { migrationId }: DomainStartQuery,
  { self, ownership }: Pick<HookVerdictFacts, 'self' | 'ownership'>,
): boolean {
  return ownership?.migration?.to === self && ownership.migration.migrationId === migrationId;
}

/** The facts must be those of a log that has caught up since the question was asked. */
export function hookVerdict(question: DomainStartQuery, facts: HookVerdictFacts): HookVerdict {
  const { self, vm, ownership, currentDefinitionHost, isAgentStartingIt } = facts;
  if (question.name !== vm) {
    const hint = `Give it that name again, or remove it from the cluster: ${shell`dwcp vm undefine ${vm}`}`;
    return refusalVerdict(`"${question.name}" has the UUID of the cluster's VM "${vm}"`, hint);
  }
  if (isPreparedDestination(question, facts)) return { type: 'allow' };
  if (ownership?.migration) {
    const what = `"${vm}" is migrating from "${ownership.owner}" to "${ownership.migration.to}"`;
    return refusalVerdict(what, 'See the migration with: dwcp migrations');
  }
  if (ownership !== null && ownership.owner !== self) {
    const what = `"${vm}" is owned by "${ownership.owner}", so it may not start on "${self}"`;
    return refusalVerdict(
      what,
      `To bring it here, run there: ${shell`dwcp migrate ${vm} --to ${self}`}`,
    );
  }
  if (ownership !== null && isAgentStartingIt) return { type: 'allow' };
  if (currentDefinitionHost === self) return { type: 'register' };
  const what = `"${vm}" last ran on another host, so its definition on "${self}" may be out of date`;
  return refusalVerdict(what, `Start it with: ${shell`dwcp vm start ${vm} --on ${self}`}`);
}

function refusalVerdict(what: string, hint: string): HookVerdict {
  return { type: 'refuse', error: new DwcpError('ERR_DWCP_NOT_OWNER', what, { hint }) };
}
