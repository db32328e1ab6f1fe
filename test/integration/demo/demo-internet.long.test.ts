/**
 * Runs `dwcp demo --mode internet` as root, with the agents in network namespaces joined by an
 * emulated WAN. It must clean up completely.
 */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { readTextOrEmpty } from '../../../src/hypervisors/process/find.ts';
import { namespacesLeft, processesWith } from '../../lab/host-state.ts';
import { until } from '../../util/until.ts';

const DWCP = fileURLToPath(new URL('../../../../bin/dwcp.js', import.meta.url));
const needsRoot = process.getuid?.() === 0 ? false : 'network namespaces need root';
/**
 * An unusual memory size identifies this file's processes. The modulo keeps it small, because a pid
 * may be in the millions.
 */
const MARK_BYTES = (1 + (process.pid % 250)) * 4096;

interface InternetDemo {
  readonly guardian: number;
  readonly exited: Promise<unknown>;
  readonly document: Promise<string>;
  interrupt(): void;
}

/** Resolves once the guest is migrating. `sizeBytes` appears only on this demo's command lines. */
async function startDemo(sizeBytes: number): Promise<InternetDemo> {
  const args = ['demo', '--mode', 'internet', '--json', '--size', `${sizeBytes}`];
  const demo = spawn(process.execPath, [DWCP, ...args, '--dirty-rate', '128KiB/s'], {
    env: { ...process.env, DWCP_NO_SETUP: '1' },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const document = once(createInterface({ input: demo.stdout }), 'line').then(String);
  const exited = once(demo, 'exit').then(([code]: unknown[]) => code);
  for await (const line of createInterface({ input: demo.stderr })) {
    if (line.startsWith('VM "demo" is running on a')) break;
  }
  demo.stderr.resume();
  const inside = processesWith('--inside').map((pid) => readTextOrEmpty(`/proc/${pid}/cmdline`));
  const own = inside.find((line) => line.includes(`\0${sizeBytes}\0`));
  const guardian = Number(/dwcp-lab-(\d+)-b/.exec(own ?? '')?.[1]);
  assert.equal(namespacesLeft(guardian).length, 2, 'it runs on two hosts');
  return { guardian, exited, document, interrupt: () => demo.kill('SIGINT') };
}

async function assertNothingLeft(guardian: number, sizeBytes: number): Promise<void> {
  await until(() => processesWith(`${sizeBytes}`).length === 0, 'no processes are left');
  await until(() => namespacesLeft(guardian).length === 0, 'no namespaces are left');
}

describe('the demo in internet mode', { skip: needsRoot, timeout: 240_000 }, () => {
  it("migrates a running VM over an emulated WAN, verifies it, and reports the link's profile", async () => {
    const sizeBytes = 16 * 2 ** 20 + MARK_BYTES;
    const demo = await startDemo(sizeBytes);
    const document = JSON.parse(await demo.document) as Record<string, unknown>;
    assert.equal(await demo.exited, 0);
    assert.equal(document['verified'], true);
    assert.equal(document['path'], 'wan: 100 Mbit/s, 40 ms, 0.1 % loss');
    assert.deepEqual(document['owner'], { before: 'a', after: 'b', epoch: 2 });
    await assertNothingLeft(demo.guardian, sizeBytes);
  });

  it('leaves no process and no namespace when it is interrupted', async () => {
    const sizeBytes = 96 * 2 ** 20 + MARK_BYTES;
    const demo = await startDemo(sizeBytes);
    demo.interrupt();
    assert.equal(await demo.exited, 130);
    await assertNothingLeft(demo.guardian, sizeBytes);
  });
});
