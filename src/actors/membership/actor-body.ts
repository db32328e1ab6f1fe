/** A generic actor for a protocol that keeps its state in a class and watches the host table. */
import { type Receiver, receive } from '../host/receive.ts';
import type { ActorContext, ActorHost, ActorRef } from '../host/system.ts';
import type { ProtocolClusterView } from '../protocols.ts';

/** The host table in the log has changed. This is also the actor's first message. */
export interface HostsChangedMessage {
  readonly type: 'hosts';
}

export interface ActorBody<M> extends Receiver<M> {
  close?(): void;
}

const MAILBOX_LIMIT = 4_096;

export function spawnHostWatchingActor<M>(
  host: ActorHost,
  name: string,
  group: Pick<ProtocolClusterView, 'onHostsChanged'>,
  createBody: (
    context: ActorContext<M | HostsChangedMessage>,
  ) => ActorBody<M | HostsChangedMessage>,
): ActorRef<M | HostsChangedMessage> {
  const actor = host.spawn<ActorBody<M | HostsChangedMessage>, M | HostsChangedMessage>({
    name,
    mailboxLimit: MAILBOX_LIMIT,
    initialState: createBody,
    behavior: receive,
    onStop: (body) => body.close?.(),
  });
  // If the mailbox is full, the actor picks up this change together with the next one.
  group.onHostsChanged(() => actor.tell({ type: 'hosts' }));
  actor.tell({ type: 'hosts' });
  return actor;
}
