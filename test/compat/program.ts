/**
 * Programs that use options and fields which 0.4.0 documents. They are compiled
 * with the tests but never run, so removing a field or changing its type breaks the build.
 */
import {
  DwcpError,
  type DwcpNode,
  type ErrorCode,
  type GroupView,
  type GuestHandle,
  type GuestStatus,
  type MemoryGuestOptions,
  type MigrateOptions,
  type MigrationProgress,
  type MigrationReceipt,
  type MigrationSession,
  type MigrationStatus,
  memoryGuest,
  type NodeEvent,
  type PeerStatus,
  type QemuBinary,
  type QemuGuestOptions,
  qemuGuest,
  type StartNodeOptions,
  startNode,
  type VmOwner,
} from 'dwcp';

const qemu: QemuBinary = { binary: 'qemu-system-x86_64', args: ['-L', 'bios'], env: { LANG: 'C' } };

const everyOption: StartNodeOptions = {
  id: 'host-a',
  listen: { host: '10.0.0.1', port: 7000 },
  bulkPort: 7001,
  peers: [{ id: 'host-b', host: '10.0.0.2', port: 7000, trustedNetwork: true }],
  dataDir: '/var/lib/dwcp',
  identity: { certFile: 'a', keyFile: 'b', caFile: 'c', revokedFile: 'd', crlFile: 'e' },
  group: { voters: ['host-a', 'host-b'], electionMs: 150 },
  linkMode: 'hybrid',
  linkModeRules: {
    nearMs: 10,
    farMs: 50,
    wideBytesPerSec: 125e6,
    hysteresis: 0.2,
    confidence: 0.7,
    samples: 10,
    minStayMs: 60_000,
    coolDownMs: 30_000,
    maxPerMinute: 2,
  },
  streams: 4,
  congestionControl: 'bbr',
  chunkBytes: 'auto',
  transport: 'rdma',
  requireTransport: true,
  windowBytes: 2 ** 25,
  maxConcurrentMigrations: 4,
  resumeGraceMs: 0,
  encryption: 'on',
  cipher: 'aes-256-gcm',
  maxBandwidth: 0,
  allowPostcopy: false,
  migrationBandwidth: 0,
  maxCpuPercent: 50,
  qemu,
  contentCache: { dir: 'cache', maxBytes: 2 ** 30, secretFile: 'secret' },
  onFatal: (error: unknown) => console.error(error),
};
const embedded: MemoryGuestOptions = { name: 'vm1', memoryBytes: 2 ** 30, dirtyBytesPerSec: 1 };
const running: QemuGuestOptions = { name: 'vm2', qmpPath: '/run/vm2.qmp', sharedDisks: ['/dev/a'] };
const begun: QemuGuestOptions = { name: 'vm3', args: ['-m', '256'], qemu, sharedDisks: [] };
const allMigrateOptions: MigrateOptions = {
  to: 'host-b',
  maxDowntimeMs: 300,
  maxDowntimeCeilingMs: 1000,
  throttlePercentMax: 50,
  allowPostcopy: false,
  maxBandwidth: 1e9,
  verify: 'strict',
  profile: 'v3',
};

export async function moveGuests(): Promise<void> {
  await using node: DwcpNode = await startNode(everyOption);
  const guests: readonly GuestHandle[] = [
    memoryGuest(embedded),
    qemuGuest(running),
    qemuGuest(begun),
  ];
  for (const guest of guests) {
    const name: string = await node.adopt(guest);
    const session: MigrationSession = node.migrate(name, allMigrateOptions);
    session.progress$.subscribe((progress) => console.log(describeProgress(progress)));
    console.log(session.id, describeReceipt(await session.done));
    session.cancel();
    await node.cancel(session.id);
    await node.setMigrationBandwidth(session.id, 0);
    const { guest: claimed, epoch, resumed } = await node.claim(name, 'operator');
    console.log(claimed.length, epoch + 1, resumed === true);
  }
  node.setMaxBandwidth('host-b', 0);
  await node.setLinkMode('host-b', 'auto');
  node.reloadIdentity();
  await node.stop();
}

function describeProgress(progress: MigrationProgress): string {
  const phases: Readonly<Record<MigrationProgress['phase'], number>> = {
    preflight: 0,
    precopy: 1,
    stopAndCopy: 2,
    committing: 3,
    postcopy: 4,
    verifying: 5,
    completed: 6,
    failed: 7,
    cancelled: 8,
    outcomeUnknown: 9,
  };
  const { round, totalBytes, goodputBytesPerSec, maxBandwidth, etaMs } = progress;
  const { ackedBytes, wireBytes, rawBytes, remainingBytes, dirtyBytesPerSec } = progress;
  const figures: readonly number[] = [
    ...[phases[progress.phase], round, totalBytes, goodputBytesPerSec, maxBandwidth],
    ...[ackedBytes, wireBytes, rawBytes, remainingBytes, dirtyBytesPerSec],
    ...(etaMs === null ? [] : [etaMs.low, etaMs.high]),
  ];
  return `${progress.migrationId.length} ${figures.join()} ${progress.reason.trim()}`;
}

function describeReceipt(receipt: MigrationReceipt): string {
  const { rounds, totalMs, stoppedMs, wireBytes, rawBytes, comparedPages } = receipt;
  const { differentPages, cuts, restarts, heldPages } = receipt;
  const { zeroPages, rawPages, duplicatePages, deltaPages, compressedPages } = receipt;
  const figures: readonly number[] = [
    ...[rounds, totalMs, stoppedMs, wireBytes, rawBytes, comparedPages, differentPages, cuts],
    ...[restarts, heldPages, zeroPages, rawPages, duplicatePages, deltaPages, compressedPages],
  ];
  const { migrationId, guest, from, to, steps, postcopy, transport, transportFallback } = receipt;
  const args: readonly string[] = [migrationId, guest, from, to, ...steps];
  const carrier: 'tcp' | 'rdma' | null = transport;
  const isVerified: boolean | null = receipt.verified;
  return [...figures, ...args, postcopy === true, carrier, transportFallback, isVerified].join();
}

export function look(node: DwcpNode): readonly unknown[] {
  const { controlPort, bulkPort }: { controlPort: number; bulkPort: number } = node.address;
  const guests = node.guests().map((guest: GuestStatus) => {
    const { name, kind, state, memoryBytes, pid, migrationId, epoch, workload } = guest;
    const facts = [name, kind, state, migrationId, memoryBytes + pid + epoch];
    return [...facts, workload?.operations, workload?.longestGapMs, workload?.invariantHeld];
  });
  const owners = node.owners().map(({ vm, owner, epoch, movingTo }: VmOwner) => {
    return `${vm.trim()} ${owner.trim()} ${epoch + 1} ${movingTo?.trim()}`;
  });
  const peers = node.peers().map((peer: PeerStatus) => {
    const { id, connected, streams, mode, modePolicy, modeChange, encryption, problem } = peer;
    const { transport, transportFallback, congestionControl, maxBandwidth } = peer;
    const { wireBytesSent, wireBytesReceived, chunksReinjected, chunksCorrupt } = peer;
    const { framesForged, framesReplayed } = peer;
    return [
      ...[id, connected === true, mode, modePolicy, modeChange?.outcome, encryption, transport],
      ...[transportFallback, congestionControl, problem?.code, problem?.message, problem?.hint],
      streams + maxBandwidth + wireBytesSent + wireBytesReceived + chunksReinjected,
      chunksCorrupt + framesForged + framesReplayed,
    ];
  });
  const { voters, leader, term, commitIndex, appliedIndex, problem }: GroupView = node.group();
  const migrations = node.migrations().map((migration: MigrationStatus) => {
    const { guest, from, to, side, error, receipt } = migration;
    return [
      guest,
      from,
      to,
      side === 'source',
      error?.code,
      receipt?.guest,
      describeProgress(migration),
    ];
  });
  const group = [...voters, leader, problem, term + commitIndex + appliedIndex];
  const rest = [node.id, controlPort + bulkPort, ...node.warnings(), node.contentCache()?.pages];
  return [guests, owners, peers, group, migrations, rest];
}

export function listen(node: DwcpNode): void {
  node.events$.subscribe((event: NodeEvent) => {
    if (event.type === 'peerUp' || event.type === 'peerDown') console.log(event.peer, event.detail);
    else if (event.type === 'migration') console.log(event.status.guest);
    else if (event.type === 'linkMode') console.log(event.peer, event.change.outcome);
    else if (event.type === 'identity') console.log(event.read);
    else if (event.type === 'fault' || event.type === 'halted') console.log(explain(event.error));
  });
}

export function explain(error: unknown): string {
  if (!(error instanceof DwcpError)) return String(error);
  const code: ErrorCode = error.code;
  return `${code}: ${error.message} ${error.hint ?? ''} ${error.errno ?? ''} ${error.cause}`;
}
