/** The `WriteThresholds` port over QMP. */
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import type { WriteThresholds, WrittenFile } from '../../../ports/write-watch.ts';
import {
  type Fields,
  fieldsOf,
  listOf,
  numberOrNull,
  textOf,
} from '../../../protocols/vmm/answers.ts';
import { FILE_DRIVERS, filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import { queryBlockNodes } from '../../../protocols/vmm/handover/rbd.ts';
import { type QmpSequence, runCommand } from '../../../protocols/vmm/qmp-sequence.ts';
import { runQmpSequence } from '../run-qmp-sequence.ts';

export const WRITE_THRESHOLD_EVENT = 'BLOCK_WRITE_THRESHOLD';

export function qmpThresholds(
  monitor: Pick<QemuProcess, 'execute' | 'onEvent'>,
  resolve: (file: string) => string,
): WriteThresholds {
  let nodeNameByFile = new Map<string, unknown>();

  function* describe(): QmpSequence<readonly WrittenFile[]> {
    const nodes = (yield* queryBlockNodes()).filter(({ drv }) => FILE_DRIVERS.has(drv));
    const drives = listOf(yield* runCommand('query-blockstats')).map(lowestNodeOf);
    nodeNameByFile = new Map();
    return drives.flatMap(({ 'node-name': name, stats }) => {
      const node = nodes.find((each) => each['node-name'] === name);
      if (node === undefined) return [];
      const file = resolve(filePathOfImageName(textOf(node['file'])));
      const highestEndBytes = numberOrNull(fieldsOf(stats)['wr_highest_offset']) ?? 0;
      nodeNameByFile.set(file, name);
      return {
        file,
        isDevice: node['drv'] === 'host_device',
        wasWritten: highestEndBytes > 0,
        highestEndBytes,
        thresholdBytes: numberOrNull(node['write_threshold']) ?? 0,
      };
    });
  }

  return {
    describe: (done) => runQmpSequence(monitor, describe(), done),
    set(file, thresholdBytes, done) {
      const args = { 'node-name': nodeNameByFile.get(file), 'write-threshold': thresholdBytes };
      monitor.execute('block-set-write-threshold', args, done);
    },
    onExceeded: (listener) =>
      monitor.onEvent(({ name, data }) => {
        if (name !== WRITE_THRESHOLD_EVENT) return;
        const [file] = [...nodeNameByFile].find(([, node]) => node === data['node-name']) ?? [];
        const thresholdBytes = numberOrNull(data['write-threshold']) ?? 0;
        const excessBytes = numberOrNull(data['amount-exceeded']) ?? 0;
        if (file !== undefined) listener({ file, thresholdBytes, excessBytes });
      }),
  };
}

/** QEMU's statistics call the node below the "parent". */
function lowestNodeOf(statistics: Fields): Fields {
  return 'parent' in statistics ? lowestNodeOf(fieldsOf(statistics['parent'])) : statistics;
}
