/**
 * `node.documents` beside etcd with its Node client, each with three servers on one disk. Both read
 * linearizably, sync each write, and are called at their leader. dwcp's caller is one of its three
 * members, and they use TLS. etcd's is a fourth process, and nothing is encrypted.
 */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { checkout } from '../../src/util/checkout.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { Child } from '../child.ts';
import type { Bench, BenchResult } from '../document.ts';
import {
  benchDocument,
  formatFigure,
  measureCase,
  resultOf,
  runInTurns,
  type Turns,
} from '../harness.ts';
import { withHosts } from '../node-processes.ts';
import { EtcdGroup } from '../peers/etcd.ts';
import { atMost, median } from '../statistics.ts';
import type { Call, DocumentsHost } from './documents-host.ts';

const HOST_PROGRAM = new URL('./documents-host.js', import.meta.url);
const FULL = { valuesBytes: [200, 2_000], calls: 100, repetitions: 11, warmups: 4 };
const QUICK: typeof FULL = { valuesBytes: [200], calls: 10, repetitions: 1, warmups: 0 };

/** `target` is the highest ratio to etcd. */
const CASES: readonly { call: Call; width: number; target: number }[] = [
  { call: 'get', width: 1, target: 0.7 },
  { call: 'put', width: 1, target: 1 },
  { call: 'put until watched', width: 1, target: 1 },
  { call: 'get', width: 64, target: 0.4 },
  { call: 'put', width: 64, target: 0.4 },
];

type Caller = { readonly name: string; readonly child: Child<DocumentsHost> };

export const documentsBench: Bench = {
  name: 'documents',
  describe: 'reads, writes and watches of documents, and the import, against etcd and its client',
  async run({ quick, onProgress }) {
    const settings = { ...(quick ? QUICK : FULL), onProgress };
    const results = [await measureImport(settings)];
    await withHosts<DocumentsHost, void>(HOST_PROGRAM, 3, {}, async (hosts, directory) => {
      const leads = await Promise.all(hosts.map((host) => host.call('isLeader')));
      const ours = { name: 'dwcp', child: hosts[leads.indexOf(true)] as Child<DocumentsHost> };
      await withEtcd(directory, async (theirs) => {
        results.push(...(await measureCalls([ours, theirs], settings)));
      });
    });
    return benchDocument('documents', results);
  },
};

async function withEtcd(directory: string, work: (caller: Caller) => Promise<void>): Promise<void> {
  const etcd = new EtcdGroup();
  try {
    await etcd.start(join(directory, 'etcd'));
    const child = new Child<DocumentsHost>(HOST_PROGRAM, { etcd: await etcd.leaderAddress() });
    await work({ name: `${etcd.name}, with etcd3`, child }).finally(() => child.kill());
  } finally {
    etcd.stop();
  }
}

/**
 * Each round has a short run of every case, dwcp's next to etcd's. One case after another would
 * measure the first while V8 still compiles, and the last in its final code.
 */
async function measureCalls(
  callers: readonly [ours: Caller, theirs: Caller],
  settings: typeof FULL & Turns,
): Promise<BenchResult[]> {
  const cases = settings.valuesBytes.flatMap((valueBytes) =>
    CASES.map((each) => {
      const name = `${each.call}, ${valueBytes} bytes, ${each.width} at a time: median latency`;
      return { ...each, valueBytes, name };
    }),
  );
  const contenders = cases.flatMap(({ call, width, valueBytes, name }) =>
    callers.map((caller) => ({
      name: caller.name,
      run: async () => {
        const count = width === 1 ? settings.calls : 10 * settings.calls;
        const timesMs = await caller.child.call('time', call, count, width, valueBytes);
        return { name, latencyUs: 1000 * median(timesMs) };
      },
    })),
  );
  const runs = await runInTurns(
    'calls',
    contenders,
    settings,
    ({ name, latencyUs }) => `${name}: ${formatFigure(latencyUs)} us`,
  );
  return cases.map(({ name, target }, at) => {
    const pair = runs.slice(2 * at, 2 * at + 2);
    return withTarget(
      target,
      resultOf(name, 'us', false, pair, ({ latencyUs }) => latencyUs),
    );
  });
}

async function measureImport(turns: Turns): Promise<BenchResult> {
  const contender = (name: string) => ({ name, run: async () => importMs(name) });
  const result = await measureCase({
    ...turns,
    case: 'import: processor time',
    unit: 'ms',
    higherIsBetter: false,
    ours: contender('dwcp'),
    peers: [contender('etcd3')],
    floor: null,
  });
  return withTarget(1, result);
}

function withTarget(target: number, result: BenchResult): BenchResult {
  const ratio = result.peers[0]?.ratio.median ?? Infinity;
  return { ...result, targets: [atMost('ratio to etcd', target, ratio)] };
}

function importMs(name: string): number {
  const script = `const before = process.cpuUsage(); await import('${name}');
    const { user, system } = process.cpuUsage(before); console.log((user + system) / 1000);`;
  try {
    const args = ['--input-type=module', '--eval', script];
    return Number(execFileSync(process.execPath, args, { cwd: checkout, stdio: 'pipe' }));
  } catch (cause) {
    const hint = 'Install it beside dwcp: npm install etcd3';
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', `cannot import ${name}`, { hint, cause });
  }
}
