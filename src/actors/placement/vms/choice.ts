/** Whether a VM may start at all, and on which host. Both throw coded errors. */
import {
  type Cluster,
  hostOf,
  hostOfVm,
  type VmFacts,
} from '../../../protocols/placement/cluster.ts';
import { conflict } from '../../../protocols/placement/conflict.ts';
import { verdictsOnStart } from '../../../protocols/placement/verdicts.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shellWord } from '../../../util/input/name.ts';

export function refuseSecondCopy(vm: string, owner: string | null, cluster: Cluster): void {
  const running = hostOfVm(cluster, vm);
  if (running !== undefined) {
    throw new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" runs on "${running.name}" already`);
  }
  if (owner === null || hostOf(cluster, owner) !== undefined) return;
  const what = `"${vm}" may still run on "${owner}", which does not answer`;
  throw new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: `Make sure that the host is off, and then: dwcp vm claim ${shellWord(vm)} --host-is-fenced --from ${owner}`,
  });
}

/** The reserve guides the choice but forbids no start: starts after a failure are what the reserve is kept for. */
export function chooseHost(
  vm: VmFacts,
  cluster: Cluster,
  {
    wanted,
    avoided,
  }: { readonly wanted?: string | undefined; readonly avoided?: string | undefined },
): string {
  const hosts = verdictsOnStart(vm, cluster).filter(
    ({ host }) => host === (wanted ?? host) && host !== avoided,
  );
  if (hosts.length === 0 && wanted !== undefined) {
    const hint = 'See who is there with: dwcp status';
    throw new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `no host "${wanted}" answers`, { hint });
  }
  const best = hosts.find(({ refusals }) => refusals.every(({ rule }) => rule === 'reserve'));
  if (best !== undefined) return best.host;
  const refusals = hosts.flatMap((verdict) => verdict.refusals);
  const what = `no host is left for "${vm.name}" by ${conflict(refusals).join(' and ')}`;
  const reasons = refusals.slice(0, 5).map(({ host, reason }) => `On ${host}, ${reason}.`);
  throw new DwcpError('ERR_DWCP_PLACEMENT', what, { hint: reasons.join(' ') });
}
