/**
 * An ordinary agent that can report on its event loop. It measures from when a client connects to
 * the socket `DWCP_BENCH_SOCKET` until the client sends a byte, and costs nothing otherwise.
 */
import { openSync, readSync } from 'node:fs';
import { createServer } from 'node:net';

export interface LoopReport {
  /** Includes blocking system calls and up to one look's interval, but not waiting for a core. */
  readonly longestTurnMs: number;
  readonly mainThreadMs: number;
}

const POLL_INTERVAL_MS = 5;
const BIN = new URL('../../../bin/dwcp.js', import.meta.url);

const schedstat = openSync('/proc/thread-self/schedstat', 'r');
const text = Buffer.alloc(80);

function sampleCpuTime(): { readonly cpuMs: number; readonly unqueuedMs: number } {
  const fields = text.toString('latin1', 0, readSync(schedstat, text, 0, text.length, 0));
  const [cpuMs = 0, queuedMs = 0] = fields.split(' ').map((ns) => Number(ns) / 1e6);
  return { cpuMs, unqueuedMs: performance.now() - queuedMs };
}

createServer((client) => {
  const first = sampleCpuTime();
  let [last, longestTurnMs] = [first, 0];
  const tick = (): void => {
    const now = sampleCpuTime();
    longestTurnMs = Math.max(longestTurnMs, now.unqueuedMs - last.unqueuedMs);
    last = now;
  };
  const timer = setInterval(tick, POLL_INTERVAL_MS);
  client.on('error', () => {}).once('close', () => clearInterval(timer));
  client.once('data', () => {
    tick();
    const report: LoopReport = { longestTurnMs, mainThreadMs: last.cpuMs - first.cpuMs };
    client.end(JSON.stringify(report));
  });
  client.write(' ');
})
  .listen(process.env['DWCP_BENCH_SOCKET'])
  .unref();
Reflect.deleteProperty(process.env, 'DWCP_BENCH_SOCKET');

await import(BIN.href);
