/** Hosts that change their addresses, or are behind NAT. Here an address is a port of the host. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { AgentOptions } from '../../../sim/agents/agent-options.ts';
import { Group, refusal } from '../agent-group.ts';

const NAMES = ['a', 'b', 'c'];

class Site {
  readonly ports = new Map<string, number>();
  readonly group: Group;

  /** Hosts join as with `dwcp join`, or list each other in `peers`. */
  constructor(setup: 'joined' | 'configured') {
    const addresses: AgentOptions['addresses'] = ({ name }) => ({
      listen: { host: name, port: this.ports.get(name) ?? 7000 },
    });
    const [voters, strangers] = setup === 'joined' ? [['a'], ['b', 'c']] : [NAMES, []];
    this.group = new Group(NAMES, voters, strangers, { streams: 1, addresses });
    this.awaitRunning();
    for (const host of strangers) {
      assert.equal(refusal(this.group.join(host, 'a')), 'done');
      assert.equal(refusal(this.group.change(host, { type: 'add', host })), 'done');
    }
    this.awaitLinks();
  }

  restart(names: readonly string[], port?: number): void {
    for (const name of names) {
      if (port !== undefined) this.ports.set(name, port);
      this.group.agents.restart(this.group.host(name));
    }
    this.awaitRunning();
  }

  awaitRunning(): void {
    this.group.until(() => NAMES.every((name) => this.group.runs(name)), 'all run');
  }

  awaitLinks(seconds = 3): void {
    const hasLinks = (name: string): boolean => this.group.node(name).view.links.size === 2;
    this.group.until(() => NAMES.every(hasLinks), 'all are linked', seconds);
  }

  run(seconds: number): void {
    this.group.world.run(this.group.world.nowUs + seconds * 1e6);
  }
}

for (const setup of ['joined', 'configured'] as const) {
  test(`${setup} hosts follow each one that changes its address, also after they restart`, () => {
    const site = new Site(setup);
    for (const name of NAMES) {
      site.restart([name], 7100);
      site.awaitLinks();
      site.run(1);
    }
    site.restart(NAMES);
    site.awaitLinks();
    site.group.adopts('c', 'vm1');
  });
}

test('a site that is renumbered twice gets its quorum back from the new addresses on one host', () => {
  const site = new Site('joined');
  for (const [operatorsHost, port] of [
    ['c', 7100],
    ['a', 7200],
  ] as const) {
    site.restart(NAMES, port);
    site.run(5);
    const { peers, view, ownership } = site.group.node(operatorsHost);
    assert.equal(ownership.group().leader, null);
    assert.match(view.linkProblemByPeer.get('b')?.message ?? '', /cannot reach b:\d+: refused/);
    for (const host of NAMES.filter((name) => name !== operatorsHost))
      peers.setAddress(host, { host, port }, () => {});
    site.awaitLinks();
    site.group.adopts('b', `vm${port}`);
  }
  site.restart(NAMES);
  site.awaitLinks();
  site.group.adopts('a', 'vm1');
  const addresses = site.group
    .node('a')
    .members()
    .map(({ address }) => address);
  assert.deepEqual(addresses, ['a:7200', 'b:7200', 'c:7200']);
});

test('an address that an operator gave outlasts a restart without a quorum', () => {
  const site = new Site('joined');
  site.restart(NAMES, 7100);
  for (const name of ['a', 'b']) site.group.host(name).pause();
  site.group.node('c').peers.setAddress('a', { host: 'a', port: 7100 }, () => {});
  site.run(1);
  site.group.agents.restart(site.group.host('c'));
  site.run(5);
  assert.deepEqual(
    site.group
      .node('c')
      .peers.list()
      .map(({ id, port }) => `${id}:${port}`),
    ['a:7100', 'b:7000'],
  );
});

test('a wrong address makes no host into another, and the peer corrects it', () => {
  const site = new Site('joined');
  site.group.host('c').crash();
  const { peers, view } = site.group.node('a');
  peers.setAddress('c', { host: 'b' }, () => {});
  site.run(2);
  assert.match(view.linkProblemByPeer.get('c')?.message ?? '', /expected node c, found b/);
  site.restart(['c']);
  site.awaitLinks();
});

/** Only the ports from 17000 on lead to host c. */
function behindNat(addresses: AgentOptions['addresses']): Group {
  const group = new Group(['a', 'c'], ['a'], ['c'], {
    streams: 1,
    ...(addresses && { addresses }),
  });
  const { tcp } = group.agents;
  const dial = tcp.dial.bind(tcp);
  tcp.dial = (from, { host, port }, connected) =>
    dial(from, { host, port: host === 'c' ? port - 10_000 : port }, connected);
  group.until(() => group.runs('a') && group.runs('c'), 'both run');
  return group;
}

test('a host behind NAT is dialled at the ports that it advertises', () => {
  const advertised = { advertise: { host: 'c', port: 17_000 }, advertiseBulkPort: 17_001 };
  const group = behindNat(({ name }) => (name === 'c' ? advertised : {}));
  assert.equal(refusal(group.join('c', 'a')), 'done');
  const { view, members } = group.node('a');
  group.until(() => members()[1]?.address === 'c:17000', 'the log has the address');
  assert.equal(view.links.get('c')?.counters().streams, 1);
});

test('a host behind NAT that advertises nothing learns why it cannot join', () => {
  const group = behindNat(undefined);
  const outcome = group.join('c', 'a');
  assert.ok(!outcome.ok);
  assert.match(
    outcome.error.message,
    /a answers, but does not connect back to this host at c:7000/,
  );
  assert.match(outcome.error.hint ?? '', /set advertise/);
});
