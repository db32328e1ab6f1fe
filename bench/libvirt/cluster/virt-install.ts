/** Domains with the defaults of virt-install. Their guest is scripts/guests/ledger.S. */
import { randomUUID } from 'node:crypto';
import { runScript } from '../../../src/lab/linux-guest.ts';
import { until } from '../../until.ts';
import { type LabHost, SHARED } from './host.ts';

/** What the guest has counted on its disk. */
export interface Ledger {
  readonly boots: number;
  /** Those that followed the power button, and ran to their end. */
  readonly shutdowns: number;
  readonly writes: number;
  /** How often the disk lacked the guest's last write: it was lost, or a second copy ran. */
  readonly mismatches: number;
}

export interface InstallOptions {
  /** Further arguments of virt-install. */
  readonly args?: readonly string[];
  /** How long the guest takes to shut down. Default: 1. */
  readonly shutdownSec?: number;
}

/** Makes the image and the domain, and resolves once the guest writes. */
export async function virtInstall(
  host: LabHost,
  name: string,
  image: string,
  { args = [], shutdownSec }: InstallOptions = {},
): Promise<void> {
  await makeImage(host, image, shutdownSec);
  await host.run(
    ...['virt-install', '--name', name, '--memory', '128', '--osinfo', 'debian11'],
    ...['--import', '--disk', image, '--noautoconsole', ...args],
  );
  await keepsWriting(host, image);
}

/** Makes a bootable qcow2 image of 16 MiB that belongs to root. */
export async function makeImage(host: LabHost, image: string, shutdownSec = 1): Promise<void> {
  const raw = `${SHARED}/.${randomUUID()}`;
  await runScript('guests/counter.mjs', raw, 'ledger', `SHUTDOWN_SEC=${shutdownSec}`);
  await host.sh(`truncate -s 16M ${raw}; qemu-img convert -O qcow2 ${raw} '${image}'; rm ${raw}`);
}

export async function readLedger(host: LabHost, image: string): Promise<Ledger> {
  const dump = await host.run('qemu-io', '-r', '-U', '-c', 'read -v 512 16', image);
  return ledgerOf(Buffer.from(dump.split(/ +/).slice(1, 17).join(''), 'hex'));
}

/** Decodes the second sector of the guest's disk. */
export function ledgerOf(sector: Buffer): Ledger {
  const field = (index: number): number => sector.readUInt32LE(4 * index);
  return { boots: field(0), shutdowns: field(1), writes: field(2), mismatches: field(3) };
}

/** Resolves once the guest has checked and rewritten its disk. Rejects if a check ever failed. */
export async function keepsWriting(host: LabHost, image: string): Promise<Ledger> {
  const { writes } = await readLedger(host, image);
  const poll = async (): Promise<Ledger | false> => {
    const ledger = await readLedger(host, image);
    if (ledger.mismatches > 0) throw new Error(`${image} has lost a write, or has two writers`);
    return ledger.writes >= writes + 2 && ledger;
  };
  return await until(poll, `the guest writes to ${image}`, { everyMs: 250, withinMs: 300_000 });
}
