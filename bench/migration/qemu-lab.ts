import { startDemoCluster } from '../../src/lab/cluster.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import type { MemoryPath } from '../../src/ports/hypervisor.ts';
import { linked, onTwoHosts } from '../cluster.ts';
import { tickObserver } from './guest-observer.ts';
import { type Rounds, runRounds, serveLabProcess } from './lab-process.ts';
import { multifd, ONE_STREAM, type QemuTuning } from './qemu-alone.ts';
import { DOWNTIME_LIMIT_MS, migrateWithAgents, migrateWithQemu, type VmHosts } from './qemu-run.ts';
import { type BenchVm, serialDirectoryOf } from './qemu-vm.ts';

/** `agents` is ours; `qemu` without channels is its plain migration, with channels multifd. `devices` moves no memory. */
export type VmContender =
  | {
      readonly type: 'agents';
      readonly dataPath: MemoryPath['dataPath'];
      readonly verify: 'strict' | 'off';
    }
  | { readonly type: 'qemu'; readonly channels: number }
  | { readonly type: 'devices' };

export interface VmLabPlan extends Rounds<VmContender> {
  readonly vm: BenchVm;
  readonly hosts: VmHosts;
  readonly addressA: string;
}

/** A destination that saw the source's QEMU would count its untouched memory as promised, and refuse a large VM. */
const OWN_PROCESSES = ['unshare', '--pid', '--mount-proc', '--kill-child'];
const DEVICES_ALONE: QemuTuning = { capabilities: ['x-ignore-shared'] };

async function runLab(plan: VmLabPlan): Promise<void> {
  const { vm, directory, hosts, addressA } = plan;
  const { addressB, enterB } = hosts;
  const cluster = await startDemoCluster({
    // QEMU's own migration is not encrypted either.
    settings: { qemu: { ...vm.qemu }, link: { encryption: 'off' } },
    ...onTwoHosts({ a: addressA, b: addressB }, [...enterB, ...(vm.isSparse ? OWN_PROCESSES : [])]),
  });
  await withCleanUp(cluster.stop, async () => {
    await linked(cluster);
    await runRounds(plan, (contender, name) => {
      const createObserver = () => tickObserver(serialDirectoryOf(directory, name));
      const run = { vm, hosts, directory, name, createObserver, maxDowntimeMs: DOWNTIME_LIMIT_MS };
      if (contender.type === 'devices') return migrateWithQemu(run, DEVICES_ALONE);
      if (contender.type === 'agents')
        return migrateWithAgents(run, cluster, {
          dataPath: contender.dataPath,
          verify: contender.verify,
        });
      return migrateWithQemu(
        run,
        contender.channels === 0 ? ONE_STREAM : multifd(contender.channels),
      );
    });
  });
}

await serveLabProcess(runLab);
