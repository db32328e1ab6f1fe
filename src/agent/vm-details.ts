/** Everything about one VM, for `dwcp vm show`. Only its state and its consoles need its host. */

import { actorsOf } from '../actors/assembly/node-actors.ts';
import { Shelf } from '../actors/consensus/shelf.ts';
import { DEFINITION_DOCUMENT_KIND, vmFactsOfSpec } from '../actors/definitions/definition.ts';
import { type ShownDevices, shownDevicesOf } from '../actors/definitions/devices.ts';
import { RULES_DOCUMENT_KIND } from '../actors/placement/rules-json.ts';
import type { DwcpNode } from '../api/node.ts';
import type { ClusterEvent, EventKind } from '../ports/events.ts';
import type { VmRules } from '../ports/placement.ts';
import { DwcpError, outcomeOf } from '../util/errors.ts';
import { shell } from '../util/shell.ts';
import type { ClusterVm } from './inventory.ts';

export interface VmDetails extends ClusterVm, ShownDevices {
  readonly cpus: number | null;
  readonly rules: VmRules | null;
  /** The latest ones, oldest first. */
  readonly events: readonly ClusterEvent[];
  /** False if this host has no quorum, so that all of this may be out of date. */
  readonly isCurrent: boolean;
}

const EVENTS_SHOWN = 10;

/** `listed` is the VM's row in the list of all VMs. */
export function vmDetails(
  node: DwcpNode,
  name: string,
  listed: ClusterVm | undefined,
  isCurrent: boolean,
  kinds: readonly EventKind[],
): VmDetails {
  const { log, ownership } = actorsOf(node);
  const machine = log.lastKnownState();
  const shelves = { self: node.id, ownership, applied: { machine } };
  const definition = new Shelf(shelves, DEFINITION_DOCUMENT_KIND).get(name);
  const [entry, history] = [machine.get(name), machine.histories.get(name)];
  if (!listed && definition === null && entry === null) throw notInClusterError(node, name);
  const facts = outcomeOf(() => definition && vmFactsOfSpec(name, definition.spec));
  const { cpus = null, memoryBytes = null } = (facts.ok && facts.value) || {};
  // An agent that started without a quorum lists the VMs of its last snapshot.
  const row: ClusterVm =
    listed && log.hasCaughtUp
      ? listed
      : {
          name,
          state: node.guests().find((guest) => guest.name === name)?.state ?? 'unknown',
          host: entry?.owner ?? null,
          movingTo: entry?.migration?.to ?? null,
          epoch: entry?.epoch ?? null,
          kind: definition?.spec.kind ?? null,
          memoryBytes,
          isDefined: definition !== null,
          autostart: definition?.autostart === true,
          isUnconfirmed: definition?.unconfirmed !== undefined,
        };
  return {
    ...(row.host === null && history && { lastHost: history.lastOwner }),
    ...row,
    cpus,
    ...shownDevicesOf(definition?.spec ?? null, history),
    rules: new Shelf(shelves, RULES_DOCUMENT_KIND).get(name),
    events: machine.events.list({ vm: name, kinds, limit: EVENTS_SHOWN }),
    isCurrent,
  };
}

function notInClusterError(node: DwcpNode, vm: string): DwcpError {
  const hasEvents = actorsOf(node).events.list({ vm }).length > 0;
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `the cluster has no VM "${vm}"`, {
    hint: hasEvents
      ? `See what became of it with: ${shell`dwcp events ${vm}`}`
      : 'See all VMs, and the libvirt domains that are not adopted, with: dwcp vm list --all',
  });
}
