/** Measures the commands of one migration or drain from outside, in the same way for dwcp and virsh. */
import { statSync } from 'node:fs';
import { serialFile } from '../libvirt/cluster/domains.ts';
import type { LabHost } from '../libvirt/cluster/host.ts';
import { type HostLoad, HostMeter } from './host-meter.ts';
import type { Site } from './site.ts';
import { type Command, timeCommands } from './stopwatch.ts';

export interface Measurement {
  /** From the start of the command to its end. */
  readonly wallMs: number;
  /** From its start until memory begins to arrive. */
  readonly firstPagesMs: number;
  /** From its start until every guest runs at its destination. Null for a guest that prints nothing. */
  readonly runningMs: number | null;
  /** All that the destinations have received. */
  readonly wireBytes: number;
  readonly source: HostLoad;
  readonly destinations: readonly HostLoad[];
}

/** More than the messages that prepare a migration. */
const PAGES_BYTES_MIN = 256 * 1024;
const WATCH_EVERY_MS = 20;
/** The meters take their time from the migration, and more so with more QEMUs. */
const SAMPLE_EVERY_MS = { oneDomain: 100, several: 300 };

export async function measure(
  site: Site,
  destinations: readonly LabHost[],
  domains: readonly string[],
  commands: readonly Command[],
): Promise<Measurement> {
  const meterOf = async (host: LabHost): Promise<HostMeter> => {
    const agentPid = await host.run('systemctl', 'show', '--property=MainPID', '--value', 'dwcp');
    return new HostMeter(host, agentPid, domains);
  };
  const [source, others] = await Promise.all([
    meterOf(site.source),
    Promise.all(destinations.map(meterOf)),
  ]);
  const received = site.countReceived(destinations);
  const hasPrinted = (domain: string): boolean =>
    destinations.some((host) => statSync(serialFile(host, domain)).size > 0);
  const firstPages = new Moment(() => received() >= PAGES_BYTES_MIN);
  const running = new Moment(() => domains.every(hasPrinted));
  const sampling = setInterval(
    () => {
      for (const meter of [source, ...others]) meter.sample();
    },
    SAMPLE_EVERY_MS[domains.length === 1 ? 'oneDomain' : 'several'],
  );
  try {
    const { startedAtMs, wallMs } = await timeCommands(site.source, commands);
    const sinceStartMs = (atMs: number | null): number =>
      Math.min(wallMs, (atMs ?? Infinity) - startedAtMs);
    return {
      wallMs,
      firstPagesMs: sinceStartMs(firstPages.atMs),
      runningMs: domains.every(hasPrinted) ? sinceStartMs(running.atMs) : null,
      wireBytes: received(),
      source: source.load(),
      destinations: others.map((meter) => meter.load()),
    };
  } finally {
    clearInterval(sampling);
    firstPages.close();
    running.close();
  }
}

/** When a condition first holds. */
class Moment {
  atMs: number | null = null;
  readonly #timer: NodeJS.Timeout;

  constructor(holds: () => boolean) {
    this.#timer = setInterval(() => {
      if (!holds()) return;
      this.atMs = Date.now();
      this.close();
    }, WATCH_EVERY_MS);
  }

  close(): void {
    clearInterval(this.#timer);
  }
}
