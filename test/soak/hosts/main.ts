/** `npm run soak:hosts`: three stock hosts with protected VMs, under migrations, drains, reboots, kills and cuts. */
import { execFileSync } from 'node:child_process';
import { appendFileSync, mkdirSync, mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Command } from 'commander';
import { type LibvirtCluster, withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { checkout } from '../../../src/util/checkout.ts';
import { HostSoak } from './host-soak.ts';
import { HOSTS, type Step, sparedHost, stepsOf } from './schedule.ts';
import { judgeGrowth, type Sample } from './usage.ts';
import { Verdict } from './verdict.ts';
import { SETTINGS, VMS } from './vms.ts';

interface Options {
  readonly minutes: number;
  readonly seed: number;
}

const program: Command = new Command('npm run soak:hosts --')
  .option('--minutes <n>', 'begin no step after this long', Number, 120)
  .option('--seed <n>', 'of the steps', Number, 1)
  .exitOverride(({ exitCode }) => process.exit(exitCode === 0 ? 0 : 2))
  .parse();
const { minutes, seed } = program.opts<Options>();
if (!(minutes > 0)) program.error('--minutes takes a number above 0');
if (!Number.isInteger(seed) || seed < 0) program.error('--seed takes a whole number');

mkdirSync(join(checkout, 'build/soak'), { recursive: true });
const logDirectory = mkdtempSync(join(checkout, `build/soak/seed-${seed}-`));
const verdict = new Verdict(log);
const spared = sparedHost(seed);
const samples: Sample[] = [];

log(
  `seed ${seed}, ${minutes} minutes; the agent of ${spared} is never restarted; logs in ${logDirectory}`,
);
await withLibvirtCluster({ hosts: HOSTS, settings: SETTINGS }, async (lab) => {
  const soak = new HostSoak(lab, verdict);
  const abort = (error: Error): void =>
    verdict.fail('no failed operation', `the soak was aborted: ${error.stack}`);
  await run(soak).catch(abort);
  await soak.checkGuards().catch(abort);
  soak.guests.close();
  report(soak);
  if (verdict.failed.length > 0) await keepLogs(lab);
});
process.exit(verdict.failed.length === 0 ? 0 : 1);

async function run(soak: HostSoak): Promise<void> {
  await soak.begin();
  const startMs = performance.now();
  const elapsedSec = (): number => Math.round((performance.now() - startMs) / 1000);
  for (const step of stepsOf(seed)) {
    if (verdict.isFatal) return;
    if (elapsedSec() >= minutes * 60) break;
    log(
      `${new Date().toISOString().slice(11, 19)} ${`${elapsedSec()}`.padStart(5)} s  ${describe(step)}`,
    );
    const summary = await soak.take(step);
    if (summary !== '') log(`${' '.repeat(20)}${summary}`);
    if (verdict.isFatal) return;
    await soak.checkGuards();
    for (const host of HOSTS) {
      const sample = { atSec: elapsedSec(), host, readings: soak.usage(host) };
      samples.push(sample);
      appendFileSync(join(logDirectory, 'samples.jsonl'), `${JSON.stringify(sample)}\n`);
    }
  }
  await soak.finish();
  log(`ran for ${elapsedSec()} s`);
}

function describe({ action, host, peer, role, share, outageMs }: Step): string {
  if (action === 'migration' || action === 'concurrent migrations') return action;
  const where = action === 'link cut' ? `between ${host} and ${peer}` : `of ${host}`;
  const length = action === 'link cut' || action === 'partition' ? ` for ${outageMs} ms` : '';
  const when =
    role === null ? '' : `, at ${Math.round(share * 100)} % of a migration with ${host} as ${role}`;
  return `${action} ${where}${length}${when}`;
}

function report({ operator, guests }: HostSoak): void {
  log('\ncounts');
  for (const [what, count] of [...operator.counts].sort())
    log(`${`${count}`.padStart(8)}  ${what}`);
  for (const vm of VMS)
    log(`${`${guests.of(vm).highestTick}`.padStart(8)}  disk writes of ${vm.name}`);
  log('\nusage');
  for (const line of judgeGrowth(samples, spared, verdict).toSorted()) log(`  ${line}`);
  log(`\n${verdict.lines().join('\n')}`);
}

async function keepLogs(lab: LibvirtCluster): Promise<void> {
  for (const host of lab.hosts) {
    const archive = ['-czf', join(logDirectory, `${host.name}.tar.gz`), '-C', host.file('/')];
    try {
      execFileSync('tar', [...archive, 'var/log', 'var/lib/dwcp'], { stdio: 'ignore' });
    } catch {
      // tar also fails if a file changes while it is read, and the archive is still of use.
    }
    if (!host.isOn) continue;
    const script =
      'dwcp status; dwcp vm list --all; dwcp migrations; ps axf; journalctl -o short-precise';
    writeFileSync(
      join(logDirectory, `${host.name}.txt`),
      await host.run('sh', '-c', script).catch(String),
    );
  }
  log(`the hosts' journals and data directories are in ${logDirectory}`);
}

function log(text: string): void {
  console.log(text);
  appendFileSync(join(logDirectory, 'soak.log'), `${text}\n`);
}
