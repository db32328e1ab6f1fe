/** The demo's steps, and the document that reports the result. */
import { setTimeout as delay } from 'node:timers/promises';
import { mismatchErrorOf } from '../../actors/migration/comparison.ts';
import type {
  GuestStatus,
  LinkMode,
  MigrateOptions,
  MigrationProgress,
  MigrationReceipt,
  PeerStatus,
  VmOwner,
} from '../../api.ts';
import type { DemoClient } from '../../lab/cluster.ts';
import type { GuestKind } from '../../ports/guest-kinds.ts';
import type { WorkloadReport } from '../../ports/hypervisor.ts';
import type { BulkRdmaCounters } from '../../ports/rdma.ts';
import type { TransferProfile } from '../../ports/transfer-profile.ts';
import { DwcpError } from '../../util/errors.ts';

interface DemoClients {
  readonly clients: ReadonlyMap<string, DemoClient>;
}

export const DEMO_VM_NAME = 'demo';
const SEE_LOG_HINT =
  'See the log of the agents above, and run "dwcp doctor" to check this machine.';
const CLUSTER_READY_TIMEOUT_MS = 120_000;
const POLL_INTERVAL_MS = 50;
/** A follower learns of a commit with the next heartbeat, or much later on a busy emulated machine. */
const OWNER_APPLY_TIMEOUT_MS = 60_000;
/** How long the VM runs its workload before and after the migration. */
const WORKLOAD_RUN_MS = 1_000;
const WORKLOAD_PROGRESS_POLLS_MAX = 15;
const POSTCOPY_OPTIONS = { allowPostcopy: true } as const;
const COPY_DISKS_OPTIONS = { disks: 'copy' } as const;

export interface DemoOptions {
  readonly guest: GuestKind;
  readonly memoryBytes: number;
  readonly dirtyBytesPerSec: number;
  readonly mode: LinkMode;
  readonly profile: TransferProfile;
  readonly allowPostcopy?: boolean;
  /** The VM has a local disk, which is migrated too. */
  readonly disk?: boolean;
  /** The options for the admin service's StartGuest call, which depend on the kind of VM. */
  readonly guestOptions: object;
  /** Puts the VM on the first host, in place of that call. */
  readonly start?: (() => Promise<void>) | undefined;
  /**
   * Observes the workload of a QEMU VM, which the agent cannot inspect. Null for the built-in test
   * VM.
   */
  readonly watch: WorkloadWatch | null;
  readonly report: (line: string) => void;
  readonly onProgress: (progress: MigrationProgress) => void;
  /** How long to wait until both hosts have applied the ownership change. Default: one minute. */
  readonly ownerApplyTimeoutMs?: number;
}

export interface WorkloadWatch {
  ready(): Promise<void>;
  reset(): void;
  report(): WorkloadStats;
}

type WorkloadStats = Pick<WorkloadReport, 'operations' | 'longestGapMs' | 'invariantHeld'>;

/**
 * The output of `dwcp demo --json`. Its fields are public and must stay stable. Times are in
 * milliseconds, and may be fractional.
 */
export interface DemoResult {
  readonly guest: GuestKind;
  readonly mode: string;
  readonly memoryBytes: number;
  readonly rounds: number;
  readonly totalMs: number;
  readonly downtimeMs: number;
  readonly wireBytes: number;
  readonly rawBytes: number;
  readonly goodputBytesPerSec: number;
  readonly pages: {
    readonly zero: number;
    readonly duplicate: number;
    readonly delta: number;
    readonly compressed: number;
    readonly raw: number;
  };
  readonly workload: {
    readonly operationsBefore: number;
    readonly operationsAfter: number;
    readonly longestGapMs: number;
    /** Whether the guest's self-check of its data passed. Null if the guest has no such check. */
    readonly invariantHeld: boolean | null;
  };
  /** The transport that carried the memory, and the reason for any fallback from RDMA. */
  readonly transport: MigrationReceipt['transport'];
  readonly transportFallback: string | null;
  /**
   * Whether dwcp copied the VM's RAM itself (`direct`) or QEMU's migration stream carried it
   * (`stream`). `memoryReason` says why the stream was used.
   */
  readonly memory: MigrationReceipt['memory'];
  readonly memoryReason: string | null;
  /** The RDMA counters of the source host. */
  readonly rdma: Omit<BulkRdmaCounters, 'fallback'>;
  readonly owner: { readonly before: string; readonly after: string; readonly epoch: number };
  readonly verified: boolean;
  /** Set when `verified` is false because the comparison did not run to its end. */
  readonly unverifiedReason: string | null;
  /** The migration did not converge and ended in post-copy, so memory was not compared. */
  readonly postcopy: boolean;
  /** The disks that were copied. */
  readonly disks: MigrationReceipt['disks'];
  /**
   * The migration back to the first host, done only with `--disk`. It sends only the blocks written
   * since the first migration.
   */
  readonly back: Pick<MigrationReceipt, 'totalMs' | 'wireBytes' | 'verified' | 'disks'> | null;
}

export async function runDemo(cluster: DemoClients, options: DemoOptions): Promise<DemoResult> {
  const source = clientOf(cluster, 'a');
  options.report(`agents started: ${[...cluster.clients.keys()].join(', ')}`);
  const { watch } = options;
  await waitForLeader(cluster);
  await (options.start?.() ?? startDemoVm(source, options));
  const { mode } = await waitForLink(cluster, 'a', 'b');
  await watch?.ready();
  options.report(`VM "${DEMO_VM_NAME}" is running on a; migrating it to b`);
  await delay(WORKLOAD_RUN_MS);
  watch?.reset();
  const before = await findSoleOwner(cluster, watch);
  const committedOwnerBefore = await waitForCommittedOwner(cluster, before.node, options);
  const receipt = await migrateDemoVm(
    source,
    {
      to: 'b',
      profile: options.profile,
      ...(options.disk ? COPY_DISKS_OPTIONS : {}),
      ...(options.allowPostcopy ? POSTCOPY_OPTIONS : verifyOptionsFor(mode)),
    },
    options.onProgress,
  );
  const after = await findOwnerAfterWorkloadProgress(cluster, watch);
  const committedOwnerAfter = await waitForCommittedOwner(cluster, after.node, options);
  const owner = {
    before: committedOwnerBefore.owner,
    after: committedOwnerAfter.owner,
    epoch: committedOwnerAfter.epoch,
  };
  const peer = await waitForLink(cluster, 'a', 'b');
  const document = buildDemoResult(options, mode, receipt, before, after, owner, peer);
  return options.disk ? await runWithReturnMigration(cluster, options, document) : document;
}

/** Throws if the VM arrived different, because it is then paused. */
async function migrateDemoVm(
  source: DemoClient,
  options: MigrateOptions,
  onProgress: DemoOptions['onProgress'],
): Promise<MigrationReceipt> {
  const receipt = await source.migrate(DEMO_VM_NAME, options, onProgress);
  const mismatch = mismatchErrorOf(receipt);
  if (mismatch === null) return receipt;
  throw new DwcpError(mismatch.code, mismatch.message, { hint: SEE_LOG_HINT });
}

async function runWithReturnMigration(
  cluster: DemoClients,
  options: DemoOptions,
  document: DemoResult,
): Promise<DemoResult> {
  options.report('migrating it back, copying only the disk blocks written since');
  const migrateOptions = { to: 'a', profile: options.profile, ...COPY_DISKS_OPTIONS } as const;
  const { totalMs, wireBytes, verified, disks } = await migrateDemoVm(
    clientOf(cluster, 'b'),
    { ...migrateOptions, ...verifyOptionsFor(document.mode) },
    options.onProgress,
  );
  const after = await findOwnerAfterWorkloadProgress(cluster, options.watch);
  const invariantHeld = after.workload?.invariantHeld ?? null;
  const workload = { ...document.workload, invariantHeld };
  return { ...document, workload, back: { totalMs, wireBytes, verified, disks } };
}

/**
 * Comparing page digests takes a round trip or two, so on a high-latency link it is done after the
 * VM has resumed.
 */
function verifyOptionsFor(mode: string): { readonly verify?: 'after' } {
  return mode === 'internet' ? { verify: 'after' } : {};
}

/**
 * Waits until every agent knows a leader. This polls `status`, which unlike `startGuest` is safe to
 * repeat after a timeout on a slow machine. If no leader appears it returns anyway, and starting
 * the VM reports the cause.
 */
async function waitForLeader({ clients }: DemoClients): Promise<void> {
  const deadlineMs = performance.now() + CLUSTER_READY_TIMEOUT_MS;
  for (const client of clients.values()) {
    while (!(await knowsLeader(client)) && performance.now() < deadlineMs)
      await delay(POLL_INTERVAL_MS);
  }
}

async function knowsLeader(client: DemoClient): Promise<boolean> {
  try {
    return (await client.status()).group.leader !== null;
  } catch (error) {
    if (error instanceof DwcpError && error.code === 'ERR_DWCP_TIMEOUT') return false;
    throw error;
  }
}

/**
 * Starts the VM, retrying while there is no quorum, because the cluster may lose its leader again.
 */
async function startDemoVm(
  source: DemoClient,
  { guest, guestOptions }: DemoOptions,
): Promise<void> {
  const deadlineMs = performance.now() + CLUSTER_READY_TIMEOUT_MS;
  for (;;) {
    try {
      await source.startGuest(guest, DEMO_VM_NAME, guestOptions);
      return;
    } catch (error) {
      const lacksQuorum = error instanceof DwcpError && error.code === 'ERR_DWCP_NO_QUORUM';
      if (!lacksQuorum || performance.now() > deadlineMs) throw error;
    }
    await delay(POLL_INTERVAL_MS * 10);
  }
}

/** Waits until both hosts have applied `runningHost` as the owner. Throws `ERR_DWCP_GUEST_STATE` on a time-out. */
async function waitForCommittedOwner(
  cluster: DemoClients,
  runningHost: string,
  { ownerApplyTimeoutMs = OWNER_APPLY_TIMEOUT_MS }: DemoOptions,
): Promise<VmOwner> {
  const deadlineMs = performance.now() + ownerApplyTimeoutMs;
  let observedOwners: readonly (VmOwner | undefined)[] = [];
  while (performance.now() < deadlineMs) {
    const statuses = await Promise.all(['a', 'b'].map((node) => clientOf(cluster, node).status()));
    observedOwners = statuses.map(({ owners }) => owners.find(({ vm }) => vm === DEMO_VM_NAME));
    const [one, other] = observedOwners;
    const isAgreed = one !== undefined && one.owner === other?.owner && one.epoch === other.epoch;
    if (isAgreed && one.owner === runningHost) return one;
    await delay(POLL_INTERVAL_MS);
  }
  const owners = observedOwners.map((each) =>
    each ? `${each.owner} (ownership version ${each.epoch})` : 'nobody',
  );
  throw new DwcpError(
    'ERR_DWCP_GUEST_STATE',
    `the demo hosts do not both record where VM "${DEMO_VM_NAME}" is: it runs on host ${runningHost}, but the cluster lists its owner as ${owners.join(' according to host a, and as ')} according to host b`,
    { hint: SEE_LOG_HINT },
  );
}

interface ObservedOwner {
  readonly node: string;
  readonly guest: GuestStatus;
  readonly workload: WorkloadStats | null;
}

/** Asks every agent where the VM runs, and throws unless exactly one host runs it. */
async function findSoleOwner(
  cluster: DemoClients,
  watch: WorkloadWatch | null,
): Promise<ObservedOwner> {
  const owners: ObservedOwner[] = [];
  for (const [node, client] of cluster.clients) {
    for (const guest of await client.guests()) {
      if (guest.name !== DEMO_VM_NAME || guest.state !== 'running') continue;
      owners.push({ node, guest, workload: watch?.report() ?? guest.workload });
    }
  }
  const [owner] = owners;
  if (owner !== undefined && owners.length === 1) return owner;
  const where = owners.map((each) => each.node).join(', ') || 'nowhere';
  throw new DwcpError(
    'ERR_DWCP_GUEST_STATE',
    `VM "${DEMO_VM_NAME}" should run on exactly one host, but runs on: ${where}`,
    { hint: SEE_LOG_HINT },
  );
}

/** Waits until the VM's workload has made progress, then returns its owner. */
async function findOwnerAfterWorkloadProgress(
  cluster: DemoClients,
  watch: DemoOptions['watch'],
): Promise<ObservedOwner> {
  const { workload } = await findSoleOwner(cluster, watch);
  for (let attempt = 0; attempt < WORKLOAD_PROGRESS_POLLS_MAX; attempt += 1) {
    await delay(WORKLOAD_RUN_MS);
    const after = await findSoleOwner(cluster, watch);
    if (workload === null || after.workload === null) return after;
    if (after.workload.operations > workload.operations) return after;
  }
  throw new DwcpError(
    'ERR_DWCP_GUEST_FAILED',
    `VM "${DEMO_VM_NAME}" has made no progress since its migration: the test workload in it is stuck at ${workload?.operations} completed operations`,
    { hint: SEE_LOG_HINT },
  );
}

function buildDemoResult(
  options: DemoOptions,
  mode: string,
  receipt: MigrationReceipt,
  before: ObservedOwner,
  after: ObservedOwner,
  owner: DemoResult['owner'],
  peer: PeerStatus,
): DemoResult {
  const { workload } = after;
  const { fallback: _, ...rdma } = peer.rdma;
  return {
    guest: options.guest,
    mode,
    memoryBytes: after.guest.memoryBytes,
    rounds: receipt.rounds,
    totalMs: receipt.totalMs,
    // Prefer the downtime that the guest itself observed to the source's measurement.
    downtimeMs: workload?.longestGapMs ?? receipt.stoppedMs,
    wireBytes: receipt.wireBytes,
    rawBytes: receipt.rawBytes,
    goodputBytesPerSec: Math.round(receipt.rawBytes / (receipt.totalMs / 1000)),
    pages: {
      zero: receipt.zeroPages,
      duplicate: receipt.duplicatePages,
      delta: receipt.deltaPages,
      compressed: receipt.compressedPages,
      raw: receipt.rawPages,
    },
    workload: {
      operationsBefore: before.workload?.operations ?? 0,
      operationsAfter: workload?.operations ?? 0,
      longestGapMs: workload?.longestGapMs ?? receipt.stoppedMs,
      invariantHeld: workload?.invariantHeld ?? null,
    },
    transport: receipt.transport,
    transportFallback: receipt.transportFallback,
    memory: receipt.memory,
    memoryReason: receipt.memoryReason,
    rdma,
    owner,
    verified: receipt.verified === true,
    unverifiedReason: receipt.unverifiedReason,
    postcopy: receipt.postcopy,
    disks: receipt.disks,
    back: null,
  };
}

async function waitForLink(cluster: DemoClients, from: string, to: string): Promise<PeerStatus> {
  const deadlineMs = performance.now() + CLUSTER_READY_TIMEOUT_MS;
  while (performance.now() < deadlineMs) {
    const { peers } = await clientOf(cluster, from).status();
    const peer = peers.find((each) => each.id === to && each.connected);
    if (peer !== undefined) return peer;
    await delay(POLL_INTERVAL_MS);
  }
  throw new DwcpError(
    'ERR_DWCP_PEER_UNREACHABLE',
    `the demo hosts ${from} and ${to} could not connect to each other`,
    {
      hint: SEE_LOG_HINT,
    },
  );
}

function clientOf(cluster: DemoClients, node: string): DemoClient {
  const client = cluster.clients.get(node);
  if (client === undefined)
    throw new DwcpError('ERR_DWCP_PEER_UNKNOWN', `the demo has no host ${node}`, {
      hint: 'Name one of the hosts that the demo started.',
    });
  return client;
}
