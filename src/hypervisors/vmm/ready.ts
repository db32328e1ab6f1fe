/**
 * Detects when it is safe to connect to a new QEMU. While starting, QEMU hands each QMP socket from
 * its main thread to a monitor thread. A client accepted during that time is read by both threads,
 * and gets no greeting or has its commands garbled.
 */
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { uptime } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import type { ProcessIdentity } from '../process/control.ts';
import { threadIdsOf } from '../process/find.ts';
import { readStat } from '../process/stat.ts';

export const READY_SOCKET_SUFFIX: string = '.ready';

export interface ReadinessMonitor {
  /**
   * QEMU arguments that add a temporary monitor, which connects to the agent. They must come after
   * the arguments of all other monitors.
   */
  readonly args: readonly string[];
  /** Resolves once QEMU's main loop has answered a command. Never settles if QEMU does not get that far. */
  readonly answered: Promise<void>;
  close(): void;
}

/**
 * Listens on a socket to which a starting QEMU connects a temporary QMP monitor. An answer on it
 * shows that QEMU's main loop runs, so that its regular QMP socket is now safe to use.
 */
export async function listenForReady(qmpPath: string): Promise<ReadinessMonitor> {
  const path = `${qmpPath}${READY_SOCKET_SUFFIX}`;
  rmSync(path, { force: true });
  const server = createServer();
  let connection: Socket | null = null;
  const answered = new Promise<void>((resolve) => {
    server.once('connection', (socket) => {
      connection = socket;
      let lineCount = 0;
      socket.on('error', () => {});
      socket.on('data', (bytes) => {
        const isBeforeGreeting = lineCount === 0;
        lineCount += bytes.filter((byte) => byte === 0x0a).length;
        if (isBeforeGreeting && lineCount > 0) socket.write('{"execute":"qmp_capabilities"}\n');
        if (lineCount > 1) resolve();
      });
    });
  });
  await once(server.listen(path), 'listening');
  const close = (): void => {
    connection?.destroy();
    server.close();
  };
  return { args: ['-qmp', `unix:${path}`], answered, close };
}

const TICKS_PER_SECOND = 100;
/** A process this old is assumed to have finished starting, whatever its threads do. */
const ASSUME_STARTED_AFTER_SECONDS = 5;
const POLL_INTERVAL_MS = 10;

/**
 * Waits for a QEMU that another program has just started. Resolves when its main thread is waiting
 * for events and every other thread has run at least once.
 */
export async function awaitStarted({ pid, startTicks }: ProcessIdentity): Promise<void> {
  const ageS = uptime() - startTicks / TICKS_PER_SECOND;
  const untilMs =
    performance.now() +
    1000 * Math.min(ASSUME_STARTED_AFTER_SECONDS, ASSUME_STARTED_AFTER_SECONDS - ageS);
  while (performance.now() < untilMs && isStarting(pid)) await delay(POLL_INTERVAL_MS);
}

function isStarting(pid: number): boolean {
  // The connection attempt reports a process that is gone.
  return threadIdsOf(pid).some((thread) => {
    const stat = readStat(`/proc/${pid}/task/${thread}/stat`);
    if (stat?.state !== 'R' && stat?.state !== 'D') return false;
    // The main thread counts as starting while it is busy. Any other thread does only if it has
    // used no CPU time yet, because a working vCPU may never sleep.
    return thread === pid || stat.cpuTicks === 0;
  });
}
