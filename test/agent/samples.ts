/** Samples of a node's settings and reports, for the tests of everything that passes them on. */
import type {
  HostVerdict,
  LinkModeChange,
  LinkModeRules,
  MigrationReceipt,
  MigrationStatus,
  PeerForecast,
  Plan,
  VmRules,
} from '../../src/api.ts';
import type { GroupConsensus } from '../../src/ports/group/group.ts';

export const RECEIPT: MigrationReceipt = {
  migrationId: 'm1',
  guest: 'vm1',
  from: 'a',
  to: 'b',
  rounds: 3,
  steps: ['compress more'],
  postcopy: true,
  totalMs: 1234.5,
  stoppedMs: 41.5,
  throttledMs: 1250.5,
  throttledPercent: 90,
  cutoverMs: null,
  wireBytes: 5_000,
  rawBytes: 4_096,
  zeroPages: 7,
  duplicatePages: 2,
  deltaPages: 3,
  compressedPages: 4,
  rawPages: 1,
  comparedPages: 8,
  differentPages: 0,
  cuts: 2,
  restarts: 1,
  heldPages: 5,
  indexedBytes: 16384,
  referencedBytes: 8192,
  sharedBytes: 4096,
  transport: 'rdma',
  transportFallback: null,
  memory: 'stream',
  memoryReason: 'its RAM is private to QEMU',
  warnings: ['the write threshold of disk vda is not set at the destination'],
  notes: ['VNC is on display :2'],
  verified: true,
  unverifiedReason: null,
  comparison: 'keyed',
  disks: [
    {
      name: 'vda',
      sizeBytes: 8192,
      usedBytes: 4096,
      file: '/images/vda.raw',
      wireBytes: 512,
      verified: true,
    },
  ],
};

export const STATUS: MigrationStatus = {
  migrationId: 'm1',
  phase: 'precopy',
  isWaiting: false,
  round: 2,
  totalBytes: 1 << 20,
  goodputBytesPerSec: 12.5,
  etaMs: { low: 10.5, high: 20.5 },
  reason: 'converging',
  hold: null,
  zeroPages: 1,
  duplicatePages: 5,
  deltaPages: 6,
  compressedPages: 7,
  rawPages: 2,
  rawBytes: 8192,
  wireBytes: 9000,
  ackedBytes: 8192,
  remainingBytes: 4096,
  dirtyBytesPerSec: 99.5,
  maxBandwidth: 5e6,
  guest: 'vm1',
  from: 'a',
  to: 'b',
  side: 'source',
  error: null,
  receipt: null,
};

export const MODE_CHANGE: LinkModeChange = {
  number: 1,
  from: 'internet',
  to: 'datacenter',
  forced: true,
  reason: 'forced',
  outcome: 'agreed',
  problem: null,
  detectedMs: null,
  appliedMs: 1.5,
  effectiveMs: 2.5,
  stallMs: 3.5,
};

export const PLAN: Plan = {
  id: 'p1',
  goal: { type: 'evacuate', subject: 'b' },
  state: 'ended',
  operator: 'ann',
  moves: [
    {
      vm: 'vm1',
      from: 'b',
      to: 'a',
      memoryBytes: 4096,
      state: 'failed',
      problem: { code: 'ERR_DWCP_LIMIT', message: 'full', hint: 'Wait.' },
    },
    { vm: 'vm2', from: 'b', to: 'c', memoryBytes: 8192, state: 'moved', problem: null },
  ],
  stays: [
    { vm: 'vm3', refusals: [{ host: 'a', rule: 'room', reason: 'none' }], conflict: ['room'] },
  ],
};

export const VERDICT: HostVerdict = {
  host: 'a',
  isThere: true,
  loadShare: 0.5,
  cost: 1.5,
  refusals: [{ host: 'a', rule: 'label', reason: 'it needs region de' }],
};

export const FORECASTS: readonly PeerForecast[] = [
  { peer: 'b', samples: 0, forecast: null },
  {
    peer: 'c',
    samples: 9,
    forecast: { bytesPerSec: 1e6, by: 'ar1', within80: { low: 9e5, high: 2e6 }, within90: null },
  },
];

export const RULES: VmRules = {
  requires: { region: ['de'] },
  near: { c: 5 },
  isPinned: true,
  priority: 'urgent',
  maxDowntimeMs: 100,
  ties: [{ type: 'apart', group: 'web', zone: 'host', count: 1 }],
};

export const CONSENSUS: GroupConsensus = {
  engine: 'pbft',
  era: 2,
  sinceMs: 1,
  why: 'an operator asked',
  motions: [],
  reputes: [
    { host: 'b', suspicion: 1.5, suspectedOf: 'silence', convictedOf: null, isQuarantined: false },
    { host: 'c', suspicion: 0, suspectedOf: null, convictedOf: 'two votes', isQuarantined: true },
  ],
};

/** The documented defaults. */
export const MODE_RULES: LinkModeRules = {
  nearMs: 10,
  farMs: 50,
  wideBytesPerSec: 125e6,
  hysteresis: 0.2,
  confidence: 0.7,
  samples: 10,
  minStayMs: 60_000,
  coolDownMs: 30_000,
  maxPerMinute: 2,
};
