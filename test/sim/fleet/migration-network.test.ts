/** The setting `migrations.network`, as the links of whole agents obey it. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { networkPathNotes } from '../../../src/actors/view/view.ts';
import { Group } from '../agent-group.ts';

const NAMES = ['a', 'b', 'c'];
const SUBNET = '10.1.0.0/24';
const BULK_PORT = 7001;

class Site {
  readonly withoutAddress = new Set<string>();
  isNetworkDown = false;
  /** The addresses of the data connections that were dialled. */
  readonly dialled = new Set<string>();
  readonly group: Group;

  constructor(overrides: Readonly<Record<string, string>> = {}) {
    this.group = new Group(NAMES, NAMES, [], {
      streams: 1,
      addresses: ({ name }) => ({ migrationNetwork: overrides[name] }),
      ownAddressIn: ({ name }) => (this.withoutAddress.has(name) ? null : `${name}.fast`),
    });
    const { tcp } = this.group.agents;
    const dial = tcp.dial.bind(tcp);
    tcp.dial = (from, address, connected) => {
      if (address.port === BULK_PORT) this.dialled.add(`${from.name}>${address.host}`);
      const isLost = this.isNetworkDown && address.host.endsWith('.fast');
      return isLost ? () => {} : dial(from, address, connected);
    };
    this.group.until(() => NAMES.every((name) => this.group.runs(name)), 'all run');
    this.group.adopts('a', 'vm0');
  }

  set(value: string): void {
    let isSet = false;
    this.group.node('a').settings.set('migrations.network', value, ({ ok }) => {
      isSet = ok;
    });
    this.group.until(() => isSet, 'the setting is stored');
    this.dialled.clear();
    this.run(5);
  }

  run(seconds: number): void {
    this.group.world.run(this.group.world.nowUs + seconds * 1e6);
  }

  /** The number of streams, or else why there are none. */
  link(from: string, to: string): number | string | undefined {
    const { view } = this.group.node(from);
    return view.dataProblemOf(to)?.message ?? view.links.get(to)?.counters().streams;
  }
}

test('the setting moves the streams of running agents to its network and back, and no link drops', () => {
  const site = new Site();
  const { view } = site.group.node('b');
  view.events$.subscribe(({ type }) => assert.notEqual(type, 'peerDown'));
  site.set(SUBNET);
  assert.deepEqual([...site.dialled].sort(), ['a>b.fast', 'a>c.fast', 'b>c.fast']);
  assert.deepEqual([site.link('b', 'a'), site.link('b', 'c')], [1, 1]);
  assert.match(networkPathNotes(view, 'a').join(), /network 10.1.0.0\/24, to a.fast:7001/);
  site.set('off');
  assert.deepEqual([...site.dialled].sort(), ['a>b', 'a>c', 'b>c']);
  assert.deepEqual([site.link('b', 'a'), networkPathNotes(view, 'a')], [1, []]);
});

test('a host without an address in the network gets no streams until it has one, and still votes', () => {
  const site = new Site();
  site.withoutAddress.add('b');
  site.set(SUBNET);
  for (const [from = '', to = ''] of ['ab', 'ba', 'bc', 'cb'])
    assert.match(
      `${site.link(from, to)}`,
      /b has no address in the migration network 10.1.0.0\/24/,
    );
  assert.deepEqual([...site.dialled], ['a>c.fast']);
  site.group.adopts('b', 'vm1');
  site.withoutAddress.clear();
  site.run(5);
  assert.deepEqual([site.link('a', 'b'), site.link('c', 'b')], [1, 1]);
});

test('while the network is down, a restarted agent rejoins the quorum and uses no other network', () => {
  const site = new Site();
  site.isNetworkDown = true;
  site.set(SUBNET);
  site.group.agents.restart(site.group.host('c'));
  site.run(10);
  site.group.adopts('c', 'vm1');
  assert.match(`${site.link('a', 'c')}`, /reached at c.fast in the migration network/);
  assert.match(`${site.link('c', 'a')}`, /this host at c.fast in the migration network/);
  assert.deepEqual(
    [...site.dialled].filter((each) => !each.endsWith('.fast')),
    [],
  );
  site.isNetworkDown = false;
  site.run(12);
  assert.equal(site.link('a', 'c'), 1);
});

test('a host whose own file says off keeps the ordinary addresses, and a check says so', () => {
  const site = new Site({ c: 'off' });
  site.set(SUBNET);
  assert.deepEqual([[...site.dialled], site.link('a', 'c')], [['a>b.fast'], 1]);
  assert.match(networkPathNotes(site.group.node('a').view, 'c').join(), /is off on c/);
});

test('a network that only one host has is reported, not ignored', () => {
  const site = new Site({ c: SUBNET });
  site.run(3);
  assert.match(`${site.link('a', 'c')}`, /only one of the two hosts has the migration network/);
});
