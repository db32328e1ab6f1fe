import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import type {
  ControlChannel,
  ControlListener,
  RefusedConnections,
} from '../../src/ports/transport.ts';
import { createTlsControlTransport } from '../../src/transports/tls-control.ts';
import type { Outcome } from '../../src/util/errors.ts';
import {
  assertEqualMemory,
  dialJoined,
  MIB,
  pairUp,
  transferPages,
} from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';

const STRANGERS = 10_000;
/** The join deadline is 5 s; the machine may be busy. */
const DEADLINE_MS = 60_000;
const children: ChildProcess[] = [];

after(() => {
  for (const child of children) child.kill('SIGKILL');
});

interface Report {
  readonly what: 'opened' | 'closed';
  readonly opened: number;
  readonly failed: number;
  readonly closed: number;
}

/** Opens silent connections from a separate process, with the highest descriptor limit allowed. */
function strangers(port: number, count: number): { readonly reports: Report[] } {
  const script = fileURLToPath(new URL('./silent-strangers.js', import.meta.url));
  const line = 'ulimit -n "$(ulimit -Hn)"; exec "$0" "$@"';
  const args = ['-c', line, process.execPath, script, String(port), String(count)];
  const child = spawn('sh', args, { stdio: ['pipe', 'pipe', 'inherit'] });
  children.push(child);
  const reports: Report[] = [];
  createInterface({ input: child.stdout }).on('line', (text) => reports.push(JSON.parse(text)));
  return { reports };
}

/**
 * How many connections the descriptor limit allows, up to the number wanted. Each needs a
 * descriptor in both processes.
 */
function affordable(): number {
  const limits = readFileSync('/proc/self/limits', 'utf8');
  const hard = /^Max open files\s+\S+\s+(\d+|unlimited)/m.exec(limits)?.[1] ?? '1024';
  return hard === 'unlimited' ? STRANGERS : Math.min(STRANGERS, Number(hard) - 500);
}

/** Resident memory without shared mappings, which leaves out this test's regions. */
function residentBytes(): number {
  const status = readFileSync('/proc/self/status', 'utf8');
  return Number(/^RssAnon:\s+(\d+) kB/m.exec(status)?.[1]) * 1024;
}

/**
 * Asserts that each refused connection was reported once (except those that the kernel's queue
 * dropped), in few reports.
 */
async function assertTold(refused: readonly RefusedConnections[], count: number): Promise<void> {
  const codes = (): string[] => [...new Set(refused.map(({ error }) => error.code))].sort();
  const told = (): number => refused.reduce((sum, report) => sum + report.count, 0);
  // Refusals are batched for a second before they are reported.
  await until(() => codes().length > 1 && told() > count / 4);
  assert.deepEqual(codes(), ['ERR_DWCP_LIMIT', 'ERR_DWCP_TIMEOUT']);
  assert.ok(told() <= count, `${told()} of ${count} were told`);
  assert.ok(refused.length < 60, `${refused.length} reports are a flood of their own`);
}

test('10,000 silent connections use little memory, block no transfer and are eventually closed', async () => {
  const count = affordable();
  const pair = await pairUp({ streams: 2 });
  try {
    assertEqualMemory(await transferPages(pair, 16 * MIB, undefined, 1));
    const before = residentBytes();
    const { reports } = strangers(pair.port, count);
    // Transfers continue during the flood, and a legitimate peer can still connect.
    let transfers = 0;
    while (reports.length === 0) {
      assertEqualMemory(await transferPages(pair, 4 * MIB, undefined, 100 + transfers));
      transfers += 1;
    }
    assert.deepEqual(
      { ...reports[0], closed: 0 },
      { what: 'opened', opened: count, failed: 0, closed: 0 },
    );
    await dialJoined(pair.dialling, pair.source, pair.port);
    assertEqualMemory(await transferPages(pair, 16 * MIB, undefined, 50));
    assert.ok(transfers > 0);
    assert.equal(pair.source.counters().streams, 3);
    const grown = residentBytes() - before;
    assert.ok(grown < 64 * MIB, `the resident set grew by ${grown} bytes`);
    await until(() => reports.length === 2);
    assert.equal(reports[1]?.closed, count);
    await assertTold(pair.refused, count);
  } finally {
    pair.close();
  }
});

test('clients that never finish the TLS handshake do not keep a real peer from connecting', async () => {
  const authority = await createAuthority();
  const a = createTlsControlTransport({ identity: await issueNodeIdentity(authority, 'a') });
  const identity = await issueNodeIdentity(authority, 'b');
  const accepted: ControlChannel[] = [];
  const refused: RefusedConnections[] = [];
  const listen = (handshakeTimeoutMs: number, into: RefusedConnections[]) =>
    new Promise<ControlListener>((resolve, reject) => {
      const done = (outcome: Outcome<ControlListener>): void => {
        if (outcome.ok) resolve(outcome.value);
        else reject(outcome.error);
      };
      const onChannel = (channel: ControlChannel): number => accepted.push(channel);
      const onRefused = (report: RefusedConnections): number => into.push(report);
      const b = createTlsControlTransport({ identity, handshakeTimeoutMs });
      b.listen({ host: '127.0.0.1', port: 0 }, onChannel, done, onRefused);
    });
  // The real peer dials the listener with the long deadline, because after a stall the short
  // deadline would drop it too.
  const patient = await listen(DEADLINE_MS, []);
  const hasty = await listen(1000, refused);
  const count = Math.min(500, affordable());
  const channels: ControlChannel[] = [];
  try {
    const { reports } = strangers(hasty.port, count);
    const staying = strangers(patient.port, count);
    await until(() => staying.reports.length > 0);
    const dialled = await new Promise<Outcome<ControlChannel>>((resolve) => {
      a.dial({ host: '127.0.0.1', port: patient.port }, 'b', resolve);
    });
    assert.ok(dialled.ok, dialled.ok ? '' : dialled.error.message);
    channels.push(dialled.value);
    assert.equal(dialled.value.peer, 'b');
    await until(() => reports.length === 2);
    await assertTold(refused, count);
  } finally {
    patient.close();
    hasty.close();
    for (const channel of [...channels, ...accepted]) channel.close();
  }
});
