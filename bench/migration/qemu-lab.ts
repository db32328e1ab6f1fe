/**
 * The part of `bench migration` that runs in the source's namespace, from which both hosts are reachable. The
 * contenders take turns at moving the saved VM.
 */
import { join } from 'node:path';
import { startDemoCluster } from '../../src/cli/demo/cluster.ts';
import { lastWords } from '../../src/hypervisors/qemu/launch.ts';
import type { MemoryPath } from '../../src/ports/hypervisor.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { cleanedUp } from '../interruption.ts';
import { moveByAgents, moveByQemu, type VmHosts, type VmMove } from './qemu-run.ts';
import type { BenchVm } from './qemu-vm.ts';

/** `agents` is ours; `qemu` without channels is its plain migration, with channels multifd. `devices` moves no memory. */
export type VmContender =
  | {
      readonly type: 'agents';
      readonly dataPath: MemoryPath['dataPath'];
      readonly verify: 'strict' | 'off';
    }
  | { readonly type: 'qemu'; readonly channels: number }
  | { readonly type: 'devices' };

export interface VmLabPlan {
  readonly vm: BenchVm;
  readonly folder: string;
  readonly hosts: VmHosts;
  readonly addressA: string;
  readonly contenders: readonly VmContender[];
  readonly repetitions: number;
}

export type VmLabReport =
  | { readonly type: 'moved'; readonly contender: number; readonly move: VmMove }
  | { readonly type: 'failed'; readonly contender: number; readonly error: string }
  | { readonly type: 'done' };

/** The most extra rounds that replace rounds with a failure. */
const MAKE_UP_RUNS_MAX = 2;
/** A destination that saw the source's QEMU would count its untouched memory as promised, and refuse a large VM. */
const OWN_PROCESSES = ['unshare', '--pid', '--mount-proc', '--kill-child'];

async function runLab({ vm, folder, hosts, addressA, contenders, repetitions }: VmLabPlan) {
  const { addressB, enterB } = hosts;
  const cluster = await startDemoCluster({
    // QEMU's own migration is not encrypted either.
    settings: { qemu: { ...vm.qemu }, link: { encryption: 'off' } },
    hosts: { a: addressA, b: addressB, c: addressA },
    prefix: (node) => (node === 'b' ? [...enterB, ...(vm.isSparse ? OWN_PROCESSES : [])] : []),
  });
  const stop = () => cluster.stop();
  await cleanedUp(stop, async () => {
    const linked = async () => {
      const status = await cluster.clients.get('a')?.status();
      return status?.peers.some((peer) => peer.id === 'b' && peer.connected) ?? false;
    };
    while (!(await linked())) await new Promise((resolve) => setTimeout(resolve, 50));
    let whole = 0;
    for (let run = 0; whole < repetitions && run < repetitions + MAKE_UP_RUNS_MAX; run += 1) {
      let isWhole = true;
      for (const [index, contender] of contenders.entries()) {
        const options = { vm, hosts, folder, name: `run-${process.pid}-${run}-${index}` };
        try {
          const move =
            contender.type === 'agents'
              ? await moveByAgents(options, cluster, contender)
              : await moveByQemu(options, contender);
          report({ type: 'moved', contender: index, move });
        } catch (error) {
          if (!(error instanceof DwcpError)) throw error;
          isWhole = false;
          const said = `${error.code} ${error.message} ${lastWords(join(folder, options.name))}`;
          report({ type: 'failed', contender: index, error: said });
        }
      }
      if (isWhole) whole += 1;
    }
    report({ type: 'done' });
  });
  process.disconnect();
}

function report(message: VmLabReport): void {
  process.send?.(message);
}

const plan = process.argv[2];
assert(plan !== undefined, 'started by bench migration');
await runLab(JSON.parse(plan) as VmLabPlan);
