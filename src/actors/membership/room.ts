/** The actor of a protocol that keeps its state in a class and follows the hosts of the group. */
import type { ActorContext, ActorHost, ActorRef } from '../host/system.ts';
import type { ProtocolGroup } from '../protocols.ts';

/** The log's table of hosts has changed. Also the first message of the actor. */
export interface HostsNews {
  readonly type: 'hosts';
}

export interface Room<M> {
  receive(news: M, context: ActorContext<M>): void;
  close?(): void;
}

const MAILBOX_LIMIT = 4_096;

export function spawnRoom<M>(
  host: ActorHost,
  name: string,
  group: Pick<ProtocolGroup, 'onHosts'>,
  open: (context: ActorContext<M | HostsNews>) => Room<M | HostsNews>,
): ActorRef<M | HostsNews> {
  const actor = host.spawn<Room<M | HostsNews>, M | HostsNews>({
    name,
    mailboxLimit: MAILBOX_LIMIT,
    initialState: open,
    behavior: (room, news, context) => {
      room.receive(news, context);
      return room;
    },
    onStop: (room) => room.close?.(),
  });
  // A change that finds the mailbox full comes along with the next change.
  group.onHosts(() => actor.tell({ type: 'hosts' }));
  actor.tell({ type: 'hosts' });
  return actor;
}
