/**
 * A fake node whose figures the test sets, so that every exported value can be traced to its
 * source.
 */

import { Subject } from 'rxjs';
import { NodeFlags } from '../../src/actors/rollout/flags.ts';
import type { DwcpNode, MigrationSession } from '../../src/api/node.ts';
import type {
  ClaimReceipt,
  ContentCacheCounters,
  DialledAddress,
  GroupChange,
  GroupMember,
  GroupView,
  GuestHandle,
  GuestStatus,
  MigrateOptions,
  MigrationProgress,
  MigrationReceipt,
  MigrationStatus,
  NodeEvent,
  PeerStatus,
  Placement,
  VmOwner,
} from '../../src/api.ts';
import type { Flags } from '../../src/ports/rollout.ts';
import type { HostPort } from '../../src/ports/transport.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { PendingCalls } from '../../src/util/pending-calls.ts';
import { HEALTHY_RAFT_CLUSTER } from '../util/group-view.ts';
import { FORECASTS, MODE_CHANGE, PLAN, RECEIPT, RULES, STATUS, VERDICT } from './samples.ts';

export class FakeNode implements DwcpNode {
  readonly recovery = {} as DwcpNode['recovery'];
  readonly settings = { list: () => [], set: async () => {} };
  readonly actor = {} as DwcpNode['actor'];
  readonly eachVm = {} as DwcpNode['eachVm'];
  readonly documents = {} as DwcpNode['documents'];
  readonly elect = {} as DwcpNode['elect'];
  readonly commit = {} as DwcpNode['commit'];
  readonly streams = {} as DwcpNode['streams'];
  readonly id = 'a';
  readonly address = { controlPort: 7000, bulkPort: 7001 };
  readonly events$: Subject<NodeEvent> = new Subject();
  readonly calls: unknown[][] = [];
  flags: Flags = new NodeFlags('a').createFacade(new PendingCalls());
  guestList: GuestStatus[] = [
    {
      name: 'vm1',
      kind: 'memory',
      state: 'running',
      memoryBytes: 1 << 30,
      memory: 'stream',
      memoryReason: 'its RAM is not in a shared file',
      pageBytes: 4096,
      consoles: ['vnc://127.0.0.1:5901'],
      pid: 42,
      migrationId: null,
      epoch: 5,
      workload: {
        operations: 777,
        longestGapMs: 12.5,
        invariantHeld: true,
        dirtyBytesPerSec: 1.5,
        askedDirtyBytesPerSec: 2.5,
      },
    },
  ];
  peerList: PeerStatus[] = [
    {
      id: 'b',
      address: '10.0.0.2:7000',
      migrationNetwork: '10.1.0.0/24',
      migrationAddress: '10.1.0.2:7001',
      connected: true,
      streams: 6,
      mode: 'datacenter',
      modePolicy: 'datacenter',
      modeChange: MODE_CHANGE,
      wireBytesSent: 111,
      wireBytesReceived: 222,
      chunksReinjected: 3,
      chunksCorrupt: 2,
      encryption: 'aes-128-gcm',
      framesForged: 3,
      framesReplayed: 4,
      congestionControl: 'cubic',
      transport: 'rdma',
      transportFallback: 'one stream has none',
      rdma: {
        streams: 3,
        workRequests: 100,
        doorbells: 40,
        completions: 13,
        arrivals: 25,
        writtenBytes: 2 ** 20,
        copiedBytes: 4096,
        fallbacks: 1,
        fallback: 'one stream has none',
        directStreams: 2,
        directRequests: 50,
        directBytes: 2 ** 19,
        directChunks: 5,
        directLandedBytes: 2 ** 18,
        directRefusedPages: 6,
        regionCopiedBytes: 8192,
        pathsHeld: 4,
        pathsGone: 3,
        directFallback: 'too much would be pinned',
      },
      maxBandwidth: 5e6,
      problem: { code: 'ERR_DWCP_PEER_UNREACHABLE', message: 'no bulk stream', hint: 'Open it.' },
    },
  ];
  groupView: GroupView = {
    ...HEALTHY_RAFT_CLUSTER,
    voters: ['a', 'b', 'c'],
    leader: 'b',
    term: 4,
    commitIndex: 90,
    appliedIndex: 89,
    problem: null,
  };
  ownerList: VmOwner[] = [{ vm: 'vm1', owner: 'a', epoch: 5, movingTo: 'b' }];
  cache: ContentCacheCounters | null = {
    pages: 12,
    bytes: 5e4,
    bytesMax: 1e6,
    segments: 3,
    hits: 40,
    misses: 6,
    savedBytes: 162560,
    corruptPages: 2,
    storedPages: 14,
    evictedPages: 9,
    damagedSegments: 1,
    writeErrors: 8,
    isFilling: true,
  };
  migrationList: MigrationStatus[] = [STATUS];
  refusal: DwcpError | null = null;

  ready(): Promise<void> {
    return Promise.resolve();
  }
  release(guestName: string): Promise<void> {
    this.calls.push(['release', guestName]);
    return Promise.resolve();
  }
  confirmHostOff(host: string): Promise<void> {
    this.calls.push(['confirmHostOff', host]);
    return Promise.resolve();
  }

  resolveDifference(guestName: string, decision: string): Promise<void> {
    this.calls.push(['resolveDifference', guestName, decision]);
    return Promise.resolve();
  }
  adopt(guest: GuestHandle): Promise<string> {
    this.calls.push(['adopt', guest.name]);
    return Promise.resolve(guest.name);
  }
  guests(): readonly GuestStatus[] {
    return this.guestList;
  }
  peers(): readonly PeerStatus[] {
    return this.peerList;
  }
  group(): GroupView {
    return this.groupView;
  }
  get state(): never {
    throw new Error('an agent does not use shared state');
  }
  groupMembers(): readonly GroupMember[] {
    return [
      { host: 'a', vote: 'yes', address: null, connected: null, health: 'alive', vms: ['vm1'] },
      {
        host: 'd',
        vote: 'joining',
        address: '10.0.0.4:7000',
        connected: false,
        health: 'dead',
        vms: [],
      },
    ];
  }
  async setPeerAddress(peer: string, address: DialledAddress): Promise<void> {
    this.calls.push(['setPeerAddress', peer, address]);
  }
  async joinGroup(address: HostPort): Promise<readonly GroupMember[]> {
    this.calls.push(['joinGroup', address]);
    return this.groupMembers();
  }
  async changeGroup(change: GroupChange): Promise<readonly GroupMember[]> {
    this.calls.push(['changeGroup', change]);
    return this.groupMembers();
  }
  warnings(): readonly string[] {
    return ['the certificate ends'];
  }

  expiries(): ReturnType<DwcpNode['expiries']> {
    return [{ credential: 'crl', untilMs: 2e12 }];
  }

  engineLockMs(): number {
    return 1500;
  }

  contentCache(): ContentCacheCounters | null {
    return this.cache;
  }
  owners(): readonly VmOwner[] {
    return this.ownerList;
  }
  migrate(guestName: string, options: MigrateOptions): MigrationSession {
    this.calls.push(['migrate', guestName, options]);
    const progress$ = new Subject<MigrationProgress>();
    const done = new Promise<MigrationReceipt>((resolve, reject) => {
      setImmediate(() => {
        progress$.next(STATUS);
        if (this.refusal === null) resolve(RECEIPT);
        else reject(this.refusal);
      });
    });
    return {
      id: 'm1',
      progress$,
      done,
      held: Promise.resolve(),
      cutover: () => this.cutover('m1'),
      cancel: () => {},
    };
  }
  cutover(migrationId: string): Promise<void> {
    this.calls.push(['cutover', migrationId]);
    return Promise.resolve();
  }
  checkMove(): never {
    throw new Error('dry runs are tested with real nodes');
  }

  migrations(): readonly MigrationStatus[] {
    return this.migrationList;
  }
  cancel(migrationId: string): Promise<void> {
    this.calls.push(['cancel', migrationId]);
    if (migrationId === 'm1') return Promise.resolve();
    return Promise.reject(
      new DwcpError('ERR_DWCP_MIGRATION_UNKNOWN', `no migration ${migrationId}`, { hint: 'List.' }),
    );
  }
  claim(guestName: string, operator: string): Promise<ClaimReceipt> {
    this.calls.push(['claim', guestName, operator]);
    return Promise.resolve({ guest: guestName, epoch: 2, resumed: true });
  }
  setLinkMode(peer: string, policy: string): Promise<void> {
    this.calls.push(['setLinkMode', peer, policy]);
    return Promise.resolve();
  }
  setMaxBandwidth(peer: string, bytesPerSec: number): void {
    this.calls.push(['setMaxBandwidth', peer, bytesPerSec]);
  }
  setMigrationBandwidth(migrationId: string, bytesPerSec: number): Promise<void> {
    this.calls.push(['setMigrationBandwidth', migrationId, bytesPerSec]);
    return Promise.resolve();
  }
  readonly domains: DwcpNode['domains'] = {
    local: async () => [],
    list: async () => [],
    summaries: async () => [],
    unmanaged: () => [],
    objectionTo: () => null,
  };
  readonly vms: DwcpNode['vms'] = {
    define: () => Promise.resolve(),
    list: () => Promise.resolve([]),
    start: (vm) => Promise.resolve({ vm, host: 'a' }),
    stop: (vm) => Promise.resolve({ vm, host: 'a' }),
    protect: () => Promise.resolve(),
    unprotect: () => Promise.resolve(),
    survival: (vms) =>
      vms.map((vm) => ({
        vm,
        wouldSurvive: true,
        riskCause: null,
        isCheckDue: false,
        by: 'lease',
        risk: null,
        isProtectionWanted: true,
        obstacle: null,
        isCoverageDue: false,
        watchdog: 'software',
        countdownMs: null,
        summary: 'by lease',
      })),
  };
  readonly maintenance: DwcpNode['maintenance'] = {
    drain: () => Promise.resolve(),
    prepareShutdown: () => Promise.resolve({ isOver: true, remaining: [], killed: [] }),
    reopen: () => Promise.resolve(),
    suspendFailover: () => Promise.resolve(),
    resumeFailover: () => Promise.resolve(),
    failoverSuspension: () => null,
  };
  readonly placement: Placement = {
    propose: (goal) => {
      this.calls.push(['propose', goal]);
      return Promise.resolve(PLAN);
    },
    explain: (vm) => {
      this.calls.push(['explain', vm]);
      return Promise.resolve([VERDICT]);
    },
    setRules: (vm, rules) => {
      this.calls.push(['setRules', vm, rules]);
      return Promise.resolve();
    },
    rules: () => new Map([['vm1', RULES]]),
    forecasts: () => FORECASTS,
    run: (planId, operator) => {
      this.calls.push(['run', planId, operator]);
      return Promise.resolve(PLAN);
    },
    cutover: () => Promise.resolve(PLAN),
    stop: (planId) => {
      this.calls.push(['stop', planId]);
      return Promise.resolve(PLAN);
    },
    plans: () => [PLAN],
    moves: () => Promise.resolve({ moves: [], silent: [] }),
    attribute: () => {},
  };
  reloadIdentity(): void {}

  stop(): Promise<void> {
    return Promise.resolve();
  }
  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}
