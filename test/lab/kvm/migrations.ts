/**
 * Runs inside the KVM lab, for linux.long.test.ts: boots Linux under KVM, migrates it, and prints one JSON line for each
 * migration. The guest has two vCPUs, reads a throttled disk past both page caches, and answers datagrams over vhost-net.
 */
import { execFileSync } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { mkdtempSync, readdirSync, readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  DwcpError,
  type MigrateOptions,
  type MigrationReceipt,
  type QemuBinary,
} from '../../../src/index.ts';
import { readerDisk } from '../../integration/qemu/reader-disk.ts';
import { TwoNodes } from '../../kvm/two-nodes.ts';

export interface Plan {
  readonly qemu: QemuBinary;
  readonly kernel: string;
  readonly initrd: string;
  readonly memoryMib: number;
  readonly migrations: readonly Omit<MigrateOptions, 'to'>[];
}

/** One migration, and what was seen of the VM at its destination. */
export interface Observed {
  readonly receipt: MigrationReceipt;
  readonly kvmVcpus: number;
  readonly hasVhostThread: boolean;
  readonly guestSeesTwoCpus: boolean;
}

const BRIDGE = `link add lab0 type bridge
addr add 10.7.0.1/24 dev lab0
link set lab0 up`;
const GUEST_ADDRESS = '10.7.0.2';
const ECHO_PORT = 7;
const DATAGRAM_EVERY_MS = 200;
const DISK_BYTES = 8 * 2 ** 20;
const ATTEMPTS_MAX = 3;

const exchange = process.env['LAB_EXCHANGE'] ?? '';
const plan = JSON.parse(readFileSync(join(exchange, 'plan.json'), 'utf8')) as Plan;

function machine({ kernel, initrd, memoryMib }: Plan): readonly string[] {
  const boot = 'console=ttyS0 panic=-1 quiet no_timer_check mitigations=off cryptomgr.notests';
  // Each byte on the serial port leaves the guest through two hypervisors, so the guest counts slowly.
  const workload = `dwcp.ip=${GUEST_ADDRESS} dwcp.kept=16 dwcp.tick-ms=500`;
  return [
    ...['-machine', 'q35', '-accel', 'kvm', '-cpu', 'host', '-smp', '2', '-m', `${memoryMib}M`],
    ...['-nodefaults', '-display', 'none', '-no-reboot', '-serial', 'file:@RUN@/serial'],
    ...['-kernel', kernel, '-initrd', initrd, '-append', `${boot} ${workload}`],
    ...['-netdev', 'tap,id=net0,vhost=on,script=no,downscript=no'],
    ...['-device', 'virtio-net-pci,netdev=net0,romfile='],
    ...readerDisk(process.env['LAB_SLOW_DISK'] ?? '', DISK_BYTES),
  ];
}

function ip(commands: string): void {
  execFileSync('ip', ['-batch', '-'], { input: commands });
}

/** Sends numbered datagrams all the time, so that vhost-net writes to the guest's memory during every round. */
function startTraffic(): { sent: number; answered: number } {
  const traffic = { sent: 0, answered: 0 };
  const datagram = (number: number): Buffer => Buffer.alloc(1200, `${number} `);
  const socket = createSocket('udp4').unref();
  socket.on('message', (bytes) => {
    const number = Number.parseInt(bytes.toString('latin1'), 10);
    if (!bytes.equals(datagram(number))) throw new Error(`datagram ${number} came back changed`);
    traffic.answered = Math.max(traffic.answered, number);
  });
  setInterval(() => {
    traffic.sent += 1;
    // Datagrams are lost while the guest boots or is paused.
    socket.send(datagram(traffic.sent), ECHO_PORT, GUEST_ADDRESS, () => {});
  }, DATAGRAM_EVERY_MS).unref();
  return traffic;
}

function threadNames(pid: number): readonly string[] {
  const tasks = readdirSync(`/proc/${pid}/task`);
  return tasks.map((task) => readFileSync(`/proc/${pid}/task/${task}/comm`, 'utf8'));
}

function kvmVcpus(pid: number): number {
  return readFileSync(`/proc/${pid}/maps`, 'utf8').match(/kvm-vcpu:\d+$/gm)?.length ?? 0;
}

function logProgress(what: string): void {
  console.error(`after ${process.uptime().toFixed(0)} s: ${what}`);
}

/**
 * Under two layers of emulation, a slow machine may not start the destination QEMU in the minute
 * that dwcp allows. No page has been sent by then, so trying again hides no lost write.
 */
async function migrate(
  nodes: TwoNodes,
  options: Omit<MigrateOptions, 'to'>,
): Promise<MigrationReceipt> {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await nodes.migrate(options);
    } catch (error) {
      const isLate = error instanceof DwcpError && /preflight check in time/.test(error.message);
      if (!isLate || attempt === ATTEMPTS_MAX) throw error;
      logProgress(`${error.message}; trying again`);
    }
  }
}

logProgress('dwcp is loaded');
ip(BRIDGE);
const nodes = await TwoNodes.start({
  directory: mkdtempSync(join(tmpdir(), 'dwcp-kvm-')),
  keys: exchange,
  qemu: plan.qemu,
  electionMs: 5_000,
});
try {
  logProgress('the nodes have a leader');
  await nodes.startVm(machine(plan));
  // dwcp connects the taps of later QEMUs in the same way.
  ip('link set tap0 master lab0 up');
  await nodes.countsOn(1);
  const traffic = startTraffic();
  const works = async (): Promise<void> => {
    const { sent } = traffic;
    await nodes.countsOn(2);
    await nodes.until('the guest answers a datagram', () => traffic.answered > sent);
  };
  await works();
  logProgress('Linux runs');
  for (const options of plan.migrations) {
    const receipt = await migrate(nodes, options);
    if (receipt.verified === true) await works();
    const observed: Observed = {
      receipt,
      kvmVcpus: kvmVcpus(nodes.pid),
      hasVhostThread: threadNames(nodes.pid).some((name) => name.startsWith('vhost-')),
      guestSeesTwoCpus: nodes.console.lines.has('cpus 2'),
    };
    console.log(JSON.stringify(observed));
    if (receipt.verified !== true) break;
  }
} finally {
  await nodes.stop();
}
