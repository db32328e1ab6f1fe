/** Tests the live feed with stalled readers and interrupted streams. */
import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import type { ServerResponse } from 'node:http';
import { mock, test } from 'node:test';
import { LiveFeed } from '../../../src/agent/web-ui/live-feed.ts';
import { seededRandomStream } from '../../../src/util/seeded-stream.ts';
import { EventReader } from './event-reader.ts';

/**
 * The part of a ServerResponse that the feed uses. `isFull` simulates backpressure from a client
 * that does not read.
 */
class FakeReader extends EventEmitter {
  readonly received: string[] = [];
  isFull = false;

  write(event: Buffer): boolean {
    this.received.push(`${event}`);
    return !this.isFull;
  }
  writeHead(): void {}
  end(): void {}
}

test('a client that stops reading gets no further events, and gets a new snapshot once its buffer drains', (context) => {
  mock.timers.enable({ apis: ['setInterval'] });
  context.after(() => mock.timers.reset());
  let value = 0;
  const feed = new LiveFeed(() => new Map([['vms/a', { value }]]));
  const [quick, slow] = [new FakeReader(), new FakeReader()];
  slow.isFull = true;
  for (const reader of [quick, slow]) {
    assert.equal(feed.connect(reader as unknown as ServerResponse, undefined), true);
  }
  for (value = 1; value < 100; value += 1) mock.timers.tick(250);
  assert.equal(slow.received.length, 1);
  assert.equal(quick.received.length, 100);
  slow.isFull = false;
  slow.emit('drain');
  assert.match(
    slow.received.at(-1) ?? '',
    /event: snapshot\ndata: \{"vms\/a":\{"value":99\}\}\n\n$/,
  );
  for (const reader of [quick, slow]) reader.emit('close');
  mock.timers.tick(10_000);
  assert.equal(quick.received.length, 100, 'nobody is told, nothing is read');
});

function connect(feed: LiveFeed, lastId?: string): FakeReader {
  const connection = new FakeReader();
  assert.equal(feed.connect(connection as unknown as ServerResponse, lastId), true);
  return connection;
}

test('a client whose event stream is cut at 100 random offsets misses no change after reconnecting', (context) => {
  context.mock.timers.enable({ apis: ['setInterval'] });
  const random = seededRandomStream(1);
  const documents = new Map<string, object>();
  const feed = new LiveFeed(() => documents);
  const change = (times: number): void => {
    for (let time = 0; time < times; time += 1) {
      const name = `vms/${random.below(30)}`;
      if (random.below(3) === 0) documents.delete(name);
      else documents.set(name, { epoch: random.below(1000) });
      context.mock.timers.tick(random.below(500));
    }
  };
  const reader = new EventReader();
  const unbroken = { reader: new EventReader(), connection: connect(feed) };
  let connection = connect(feed);
  for (let cut = 1; cut <= 100; cut += 1) {
    change(random.below(10));
    const text = connection.received.join('');
    reader.receive(text.slice(0, random.below(text.length + 1)));
    reader.cut();
    connection.emit('close');
    // Sometimes make more changes while the reader is disconnected than the feed keeps patches for.
    change(cut % 50 === 0 ? 3000 : random.below(10));
    connection = connect(feed, reader.lastId);
    reader.receive(connection.received.splice(0).join(''));
    unbroken.reader.receive(unbroken.connection.received.splice(0).join(''));
    assert.deepEqual(reader.documents, documents, `after cut ${cut}`);
    assert.deepEqual(unbroken.reader.documents, documents);
  }
  assert.equal(reader.types.filter((type) => type === 'snapshot').length, 3);
});

test('a client that reconnects after about a megabyte of patches gets a snapshot instead', (context) => {
  context.mock.timers.enable({ apis: ['setInterval'] });
  let polls = 0;
  const feed = new LiveFeed(() => new Map([['vms/a', { text: `${polls++}`.padEnd(100_000) }]]));
  const reader = new EventReader();
  reader.receive(connect(feed).received.join(''));
  while (polls < 10) context.mock.timers.tick(250);
  reader.receive(connect(feed, reader.lastId).received.join(''));
  assert.deepEqual(reader.types, ['snapshot', 'snapshot']);
});
