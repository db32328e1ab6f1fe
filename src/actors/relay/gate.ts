/**
 * The gate: no connection reaches a QEMU whose VM the group's log gives to another host. The gate only refuses, and only
 * before a connection's first byte, which never harms a guest. It writes nothing into the log.
 */
import type { GroupView, VmOwner } from '../../api.ts';
import type { LocalSockets, Place } from '../../ports/local-sockets.ts';
import { placeName } from '../../protocols/relay/place.ts';
import { vmsListeningOn } from '../../transports/socket-owners.ts';
import { DwcpError, failed } from '../../util/errors.ts';

/** Asks the agent of this host what it has applied of the log. */
export type AskAgent = () => Promise<{
  readonly node: string;
  readonly group: Pick<GroupView, 'problem'>;
  readonly owners: readonly Pick<VmOwner, 'vm' | 'owner'>[];
}>;

export function gated(sockets: LocalSockets, askAgent: AskAgent): LocalSockets {
  return {
    ...sockets,
    dial: (place, done) => {
      const refuse = (why: string): void =>
        done(failed(new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `the gate is shut: ${why}`)));
      objection(place, askAgent).then(
        (why) => (why === null ? sockets.dial(place, done) : refuse(why)),
        (error: Error) => refuse(error.message),
      );
    },
  };
}

async function objection(place: Place, askAgent: AskAgent): Promise<string | null> {
  const { node, group, owners } = await askAgent();
  if (group.problem !== null) return group.problem;
  const vms = vmsListeningOn(place);
  if (vms.length === 0) return `no QEMU with a -name is seen to listen on ${placeName(place)}`;
  const foreign = owners.find(({ vm, owner }) => vms.includes(vm) && owner !== node);
  return foreign === undefined ? null : `the group's log gives ${foreign.vm} to ${foreign.owner}`;
}
