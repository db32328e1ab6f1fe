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
import { benchDocument, measureCase, type Turns } from '../harness.ts';
import { withHosts } from '../node-processes.ts';
import { EtcdGroup } from '../peers/etcd.ts';
import { atMost, median } from '../statistics.ts';
import type { Call, DocumentsHost } from './documents-host.ts';

const HOST_PROGRAM = new URL('./documents-host.js', import.meta.url);
const FULL = { valuesBytes: [200, 2_000], calls: 300, repetitions: 7, warmups: 3 };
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
        results.push(...(await measureCalls(ours, theirs, settings)));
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

async function measureCalls(
  ours: Caller,
  theirs: Caller,
  settings: typeof FULL & Turns,
): Promise<BenchResult[]> {
  const results: BenchResult[] = [];
  for (const valueBytes of settings.valuesBytes) {
    for (const { call, width, target } of CASES) {
      const count = width === 1 ? settings.calls : 10 * settings.calls;
      const contender = ({ name, child }: Caller) => ({
        name,
        run: async () => 1000 * median(await child.call('time', call, count, width, valueBytes)),
      });
      const name = `${call}, ${valueBytes} bytes, ${width} at a time: median latency`;
      const contenders = { ours: contender(ours), peers: [contender(theirs)] };
      results.push(await measureRatio(name, 'us', target, { ...settings, ...contenders }));
    }
  }
  return results;
}

function measureImport(turns: Turns): Promise<BenchResult> {
  const contender = (name: string) => ({ name, run: async () => importMs(name) });
  const contenders = { ours: contender('dwcp'), peers: [contender('etcd3')] };
  return measureRatio('import: processor time', 'ms', 1, { ...turns, ...contenders });
}

function measureRatio(
  name: string,
  unit: string,
  target: number,
  options: Turns & Pick<Parameters<typeof measureCase>[0], 'ours' | 'peers'>,
): Promise<BenchResult> {
  return measureCase({
    ...options,
    case: name,
    unit,
    higherIsBetter: false,
    floor: null,
    targets: (_, [peer]) => [atMost('ratio to etcd', target, peer?.ratio.median ?? Infinity)],
  });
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
