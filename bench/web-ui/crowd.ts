/**
 * Fake hosts and VMs that a real agent lists along with its own. They have no log entries, links or
 * processes.
 */
import type { DwcpNode, GroupMember, VmOwner } from '../../src/api.ts';

export const FAKE_FLEET_SIZE = { hosts: 100, vms: 1000 } as const;
/** The signal that increments the epoch of every fake VM. */
export const BUMP_EPOCHS_SIGNAL = 'SIGUSR2';

export function addFakeFleet(node: DwcpNode): DwcpNode {
  const realOwners = node.owners.bind(node);
  const realMembers = node.groupMembers.bind(node);
  let epoch = 1;
  process.on(BUMP_EPOCHS_SIGNAL, () => {
    epoch += 1;
  });
  const hosts = Array.from({ length: FAKE_FLEET_SIZE.hosts }, (_, at) => {
    const host = `host-${at}`;
    const vms = Array.from(
      { length: FAKE_FLEET_SIZE.vms / FAKE_FLEET_SIZE.hosts },
      (_, vm) => `vm-${at}-${vm}`,
    );
    return { host, vms };
  });
  node.owners = (): readonly VmOwner[] => [
    ...hosts.flatMap(({ host, vms }) =>
      vms.map((vm) => ({ vm, owner: host, epoch, movingTo: null })),
    ),
    ...realOwners(),
  ];
  node.groupMembers = (): readonly GroupMember[] => {
    const real = realMembers();
    const [model] = real;
    if (model === undefined) return real;
    return [...real, ...hosts.map((each) => ({ ...model, ...each, vote: 'no' as const }))];
  };
  return node;
}
