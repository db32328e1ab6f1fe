/** Runs a `Link` as an actor. */

import { receive } from '../host/receive.ts';
import type { SpawnOptions } from '../host/system.ts';
import { failUnreadRequests } from '../host/unread.ts';
import { linkLostError } from './errors.ts';
import type { LinkOptions } from './handshake-factory.ts';
import { Link } from './link.ts';
import type { LinkMessage } from './messages.ts';

const MAILBOX_LIMIT = 4096;

export function linkActor(options: LinkOptions): SpawnOptions<Link, LinkMessage> {
  return {
    name: `link-${options.peer.id}`,
    mailboxLimit: MAILBOX_LIMIT,
    initialState: (context) => {
      const link = new Link(options, context.self);
      link.start(context);
      return link;
    },
    behavior: receive,
    onStop: (link) => link.close(),
    onUnread: failUnreadRequests(() => linkLostError(options.peer.id, 'it was closed')),
  };
}
