/** The setting `failover.protect`. It acts once, on a VM's first definition, so an `unprotect` lasts. */

import { DwcpError } from '../../../util/errors.ts';
import { FORMAT_7 } from '../../ownership/formats.ts';
import type { OwnershipMachine } from '../../ownership/machine.ts';
import type { HostKnowledge } from '../procedure.ts';

const NAMED_VMS_MAX = 8;

/** Null unless a host would ignore the setting, and so leave the VMs that appear there unprotected. */
export function protectionSettingRefusal({ format, upgrade }: OwnershipMachine): DwcpError | null {
  const hosts = format.number < FORMAT_7.number ? upgrade.hostsWithout(FORMAT_7) : [];
  if (hosts.length === 0) return null;
  const what = `cannot set failover.protect yet: dwcp 0.4.0 would ignore it, and no later release has run on ${hosts.join(', ')}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Upgrade and start the agents there. Until then, protect each new VM with: dwcp vm protect',
  });
}

/** Names the VMs that the setting cannot reach, because they have no definition. */
export function undefinedVmWarnings(knowledge: HostKnowledge): readonly string[] {
  if (!knowledge.settings()['failover.protect']) return [];
  const entries = knowledge.log().list();
  return entries
    .filter(({ vm }) => !knowledge.isDefined(vm))
    .slice(0, NAMED_VMS_MAX)
    .flatMap(({ vm }) => {
      const obstacle = knowledge.protectionObstacleOf(vm);
      return obstacle ? `${vm} cannot be protected: ${obstacle.reason}. ${obstacle.remedy}` : [];
    });
}
