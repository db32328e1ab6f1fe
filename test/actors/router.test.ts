import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import type { ActorRef, TellResult } from '../../src/actors/host/system.ts';
import type { LinkCommand, LinkReport } from '../../src/actors/link/reports.ts';
import type { ReplicaMessage } from '../../src/actors/raft/messages.ts';
import { PeerLinks, Router } from '../../src/actors/router.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { asReceived } from '../../src/util/protobuf.ts';

/** A fake actor that records its messages and returns the `tell` result that the test chose. */
class Ear<M> implements ActorRef<M> {
  readonly path = '/ear';
  readonly incarnation = 1;
  readonly received: M[] = [];
  answer: TellResult = 'accepted';

  tell(message: M): TellResult {
    this.received.push(message);
    return this.answer;
  }
}

const RAFT: LinkReport = {
  type: 'envelope',
  peer: 'b',
  envelope: asReceived(dwcp.Envelope, { to: 'replica/owners', raftMessage: {} }),
};
const MIGRATION: LinkReport = {
  type: 'envelope',
  peer: 'b',
  envelope: asReceived(dwcp.Envelope, { to: 'migration/m1', copied: {} }),
};

function createFixture(): {
  node: Ear<LinkReport>;
  replica: Ear<ReplicaMessage>;
  links: PeerLinks;
  link: Ear<LinkCommand>;
  router: Router;
} {
  const [node, replica, links] = [
    new Ear<LinkReport>(),
    new Ear<ReplicaMessage>(),
    new PeerLinks(),
  ];
  const link = new Ear<LinkCommand>();
  const router = new Router(node, links)
    .register('migration', node, 'wait')
    .register('replica', replica, 'lose');
  return { node, replica, links, link, router };
}

test("the router delivers Raft messages to the replica even while the node's mailbox is full", () => {
  const { node, replica, router } = createFixture();
  node.answer = 'full';
  assert.equal(router.tell(RAFT), 'accepted');
  assert.equal(router.tell(MIGRATION), 'full');
  assert.deepEqual(
    replica.received.map(({ type }) => type),
    ['envelope'],
  );
  assert.deepEqual(node.received, [MIGRATION]);
});

test('a message for a replica with a full mailbox is dropped without blocking the link', () => {
  const { replica, router } = createFixture();
  replica.answer = 'full';
  assert.equal(router.tell(RAFT), 'accepted');
});

test("a replica's message is sent while the link is up, and dropped while the link is down", () => {
  const { node, replica, links, link, router } = createFixture();
  const sent: unknown[] = [];
  const up = {
    type: 'linkUp',
    peer: 'b',
    bulk: {} as never,
    link,
    send: (envelope: unknown) => void sent.push(envelope),
    peerRestarted: false,
    networkPath: () => null,
  } as const;
  router.tell(up);
  links.send('b', { raftMessage: {} });
  const error = new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'cut');
  router.tell({ type: 'linkDown', peer: 'b', error });
  links.send('b', { raftMessage: {} });
  assert.deepEqual(sent, [{ raftMessage: {} }]);
  assert.deepEqual(
    [replica, node].map(({ received }) => received.map(({ type }) => type)),
    [
      ['linkUp', 'linkDown'],
      ['linkUp', 'linkDown'],
    ],
  );
});

test('a message for an unregistered protocol is dropped without blocking the link', () => {
  const { node, replica, router } = createFixture();
  node.answer = 'full';
  for (const to of ['gossip/1', '', 'migration-of-old']) {
    assert.equal(
      router.tell({ type: 'envelope', peer: 'b', envelope: asReceived(dwcp.Envelope, { to }) }),
      'accepted',
    );
  }
  assert.deepEqual([node.received, replica.received], [[], []]);
});

test('registering a second actor for the same address prefix throws', () => {
  const { node, router } = createFixture();
  assert.throws(() => router.register('replica', node, 'lose'), /two actors hear "replica"/);
});
