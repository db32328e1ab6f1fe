/**
 * One migration of a saved VM by the floor (`bench/peers/floor/`), which does only the work that no
 * migration with dwcp's guarantees can avoid.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import {
  closeSync,
  constants,
  ftruncateSync,
  openSync,
  readFileSync,
  rmSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import { freePort } from '../../src/lab/free-ports.ts';
import { ANNOUNCE_SELF_ARGUMENTS } from '../../src/protocols/vmm/settings.ts';
import { assert } from '../../src/util/assert.ts';
import { checkout } from '../../src/util/checkout.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { ProcessMeter } from './process-meter.ts';
import { type VmMigration, type VmRun, withSource } from './qemu-run.ts';
import { type BenchVm, killVm, launchVm, type VmHandle } from './qemu-vm.ts';
import { FirstPageWatch } from './timeline.ts';

/**
 * Without `guest`, the VM is paused before the clock starts. Without `start`, the destination QEMU
 * is started before then. Without `switchover`, the clock stops when the destination has loaded the
 * VM, which resumes only after every byte has been compared.
 */
export type FloorCost = 'compression' | 'hash' | 'encryption' | 'guest' | 'start' | 'switchover';

export interface FloorWay {
  readonly costs: readonly FloorCost[];
  /** Where the destination's shared RAM is made. Null for private RAM. */
  readonly ramDirectory: string | null;
}

const MIGRATION_TIMEOUT_MS = 300_000;
/** Each must be on disk before the next is written: the source's, the destination's and the log's. */
const SWITCHOVER_RECORDS = ['frozen', 'arrived', 'commit'];

/** One of the floor's two processes. They take numbers, and answer in lines. */
class FloorProcess {
  readonly #child: ChildProcess;
  readonly #lines: AsyncIterator<string>;
  /** Resolves when the process has ended. */
  readonly ended: Promise<unknown>;

  constructor(enter: readonly string[], args: readonly string[]) {
    const [program = '', ...rest] = [...enter, join(checkout, 'build/peers/floor'), ...args];
    const child = spawn(program, rest, {
      stdio: ['pipe', 'pipe', 2],
      timeout: MIGRATION_TIMEOUT_MS,
    });
    assert(child.stdout !== null, 'the output is a pipe');
    child.stdin?.on('error', () => {}); // The missing answer reports it.
    this.ended = new Promise((resolve) => child.on('close', resolve).on('error', resolve));
    this.#lines = createInterface(child.stdout)[Symbol.asyncIterator]();
    this.#child = child;
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }

  tell(...numbers: readonly (number | bigint)[]): void {
    this.#child.stdin?.write(`${numbers.join(' ')}\n`);
  }

  async answer(): Promise<string> {
    const { done, value } = await this.#lines.next();
    if (done) throw new DwcpError('ERR_DWCP_GUEST_FAILED', 'a process of the floor ended early');
    return value;
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL');
    await this.ended;
  }
}

interface FloorParticipants {
  readonly run: VmRun;
  readonly source: VmHandle;
  readonly sender: FloorProcess;
  readonly receiver: FloorProcess;
  /** Where the destination QEMU listens. */
  readonly uri: string;
}

export async function migrateWithBaseline(run: VmRun, way: FloorWay): Promise<VmMigration> {
  const { vm, hosts, directory, name } = run;
  const isShared = way.ramDirectory !== null;
  const streamPath = isShared ? '' : join(directory, `${name}.stream`);
  return await withSource(run, isShared ? 'direct' : 'stream', async (source, observer) => {
    const [port, qemuPort] = [await freePort(), await freePort()];
    const plan = [hosts.addressB, port, vm.memoryBytes, run.maxDowntimeMs, streamPath, qemuPort];
    const args = [...plan.map(String), ...way.costs];
    const cleanUps: (() => unknown)[] = [];
    const start = async (enter: readonly string[], role: string): Promise<FloorProcess> => {
      const started = new FloorProcess(enter, [role, ...args]);
      cleanUps.push(() => started.kill());
      await started.answer();
      return started;
    };
    try {
      // Like agents, both processes run and are connected before the migration.
      const receiver = await start(hosts.enterB, 'receive');
      const sender = await start([], 'send');
      await receiver.answer();
      const participants = {
        run,
        source,
        sender,
        receiver,
        uri: `tcp:${hosts.addressB}:${qemuPort}`,
      };
      await enable(source.qmp, isShared ? ['x-ignore-shared', 'pause-before-switchover'] : []);
      const limits = { 'max-bandwidth': 0, 'downtime-limit': run.maxDowntimeMs };
      await source.qmp.ask('migrate-set-parameters', limits);
      const sourceRam = ramOf(source, vm);
      const resumesFirst = way.costs.includes('switchover');
      const log = openLog(join(directory, `${name}.log`), cleanUps);
      const launch = destinationOf(participants, way, cleanUps);
      const early = way.costs.includes('start') ? null : await launch();
      await observer.before();
      if (!way.costs.includes('guest')) await source.qmp.ask('stop');
      const meter = new ProcessMeter({
        sourceAgent: sender.pid,
        destinationAgent: receiver.pid,
        sourceQemu: source.running.process.pid,
        destinationQemu: early?.running.process.pid,
      });
      const firstPage = new FirstPageWatch();
      cleanUps.push(
        () => meter.close(),
        () => firstPage.close(),
      );
      const startedAt = performance.now();
      firstPage.expect();
      if (resumesFirst) writeSync(log, 'prepare', 0);
      if (isShared) sender.tell(...sourceRam);
      const begun = isShared ? null : source.qmp.ask('migrate', { uri: `unix:${streamPath}` });
      const [target] = await Promise.all([early ?? launch(), begun]);
      meter.join('destinationQemu', target.running.process.pid);
      const wireBytes = await (isShared
        ? sendLastRound(participants)
        : sender.answer().then(Number));
      await Promise.race([target.migrationEnded, sender.ended]);
      // If the load failed, the VM never resumes, and `check` reports that.
      if (resumesFirst) await Promise.race([commitAndResume(log, target), sender.ended]);
      const arrivedAt = performance.now();
      const [cpuMs, loads] = [meter.cpuMs(), meter.hostLoads()];
      await check(participants, sourceRam, target, resumesFirst);
      await killVm(source.running);
      if (!resumesFirst) await target.qmp.ask('cont');
      const seen = await observer.after();
      assert(seen.fault === null, `the floor leaves the guest as it was: ${seen.fault}`);
      const runningMs = arrivedAt - startedAt;
      const pauseMs = arrivedAt - Math.max(startedAt, source.pausedAtMs());
      const downtimeMs = resumesFirst ? seen.downtimeMs : pauseMs;
      const timeline = firstPage.timeline(runningMs, pauseMs, runningMs);
      const times = { runningMs, wholeMs: runningMs, totalMs: runningMs, downtimeMs, timeline };
      const bytes = { wireBytes, memoryBytes: vm.memoryBytes, indexedBytes: 0, referencedBytes: 0 };
      return { ...times, ...bytes, cpuMs, wholeCpuMs: cpuMs, loads, agentBytes: 0 };
    } finally {
      for (const cleanUp of cleanUps.toReversed()) await cleanUp();
    }
  });
}

/** Returns the function that starts the destination QEMU, and gives the receiver its RAM. */
function destinationOf(
  { run: { vm, directory, name, hosts }, receiver, uri }: FloorParticipants,
  { ramDirectory }: FloorWay,
  cleanUps: (() => unknown)[],
): () => Promise<VmHandle> {
  return async () => {
    let { args } = vm;
    if (ramDirectory !== null) {
      const path = join(ramDirectory, name);
      const fd = openSync(path, 'wx+');
      cleanUps.push(
        () => closeSync(fd),
        () => rmSync(path),
      );
      ftruncateSync(fd, vm.memoryBytes);
      receiver.tell(process.pid, fd);
      args = args.map((arg) => arg.replace(`mem-path=${ramDirectory}`, `mem-path=${path}`));
    }
    const waiting = ['-S', '-incoming', 'defer'];
    const target = await launchVm(
      { ...vm, args },
      directory,
      `dest-${name}`,
      waiting,
      hosts.enterB,
    );
    cleanUps.push(
      () => killVm(target.running),
      () => target.qmp.close(),
    );
    await enable(target.qmp, ramDirectory === null ? [] : ['x-ignore-shared']);
    await target.qmp.ask('migrate-incoming', { uri });
    if (ramDirectory === null) receiver.tell(...ramOf(target, vm));
    return target;
  };
}

/** For shared RAM: QEMU pauses the VM, and sends its devices after the last page. Returns the bytes sent. */
async function sendLastRound({ source, sender, uri }: FloorParticipants): Promise<number> {
  await sender.answer();
  await source.qmp.ask('migrate', { uri });
  await Promise.race([source.awaitsSwitchover, sender.ended]);
  sender.tell(0);
  const wireBytes = Number(await sender.answer());
  await source.qmp.ask('migrate-continue', { state: 'pre-switchover' });
  return wireBytes;
}

/** Each write overwrites a block that is already on disk, which is the cheapest way to be durable. */
function openLog(path: string, cleanUps: (() => unknown)[]): number {
  const log = openSync(path, constants.O_WRONLY | constants.O_CREAT | constants.O_DSYNC);
  cleanUps.push(() => closeSync(log));
  writeSync(log, Buffer.alloc(PAGE_BYTES));
  return log;
}

async function commitAndResume(log: number, { qmp, resumed }: VmHandle): Promise<void> {
  for (const record of SWITCHOVER_RECORDS) writeSync(log, record, 0);
  const commands = [qmp.ask('cont'), qmp.ask('announce-self', ANNOUNCE_SELF_ARGUMENTS)];
  // The race ends at the resume, unless QEMU refuses a command before that.
  await Promise.race([resumed, Promise.all(commands).then(() => resumed)]);
}

async function check(
  { run: { vm }, sender, receiver }: FloorParticipants,
  sourceRam: Ram,
  target: VmHandle,
  hasResumed: boolean,
): Promise<void> {
  const { status } = await target.qmp.ask<{ readonly status: string }>('query-migrate');
  if (status !== 'completed')
    throw new DwcpError('ERR_DWCP_GUEST_FAILED', `the floor's destination is ${status}`);
  receiver.tell(...sourceRam, ...ramOf(target, vm));
  if (hasResumed) sender.tell(...sourceRam);
  const answer = await receiver.answer();
  if (hasResumed) assert(answer === (await sender.answer()), "the floor's digests are equal");
  else assert(answer === '0', `the floor's memory arrived: ${answer} pages differ`);
}

type Ram = readonly [pid: number, address: bigint];

/** The VM's RAM is QEMU's only mapping of that size that holds no code. */
function ramOf({ running: { process } }: VmHandle, { memoryBytes }: BenchVm): Ram {
  const maps = readFileSync(`/proc/${process.pid}/maps`, 'utf8');
  const [address, ...others] = [...maps.matchAll(/^(\w+)-(\w+) rw-/gm)].flatMap(([, from, to]) =>
    BigInt(`0x${to}`) - BigInt(`0x${from}`) === BigInt(memoryBytes) ? [BigInt(`0x${from}`)] : [],
  );
  assert(address !== undefined && others.length === 0, "QEMU has one mapping of the RAM's size");
  return [process.pid, address];
}

async function enable(qmp: Qmp, names: readonly string[]): Promise<void> {
  const capabilities = ['events', ...names].map((capability) => ({ capability, state: true }));
  await qmp.ask('migrate-set-capabilities', { capabilities });
}
