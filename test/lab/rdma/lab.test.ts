/**
 * Checks the lab's output, exit status and cleanup from the host. test/rdma/lab-device.test.ts
 * tests its RDMA device.
 */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import { checkout } from '../../../src/util/checkout.ts';
import { until } from '../../util/until.ts';
import { processesWith } from '../host-state.ts';

const LAB = join(checkout, 'dist/test/lab/rdma/lab.js');
const timeout = 480_000;
const directories: string[] = [];

after(() => {
  for (const directory of directories) rmSync(directory, { recursive: true });
});

interface RunningLab {
  readonly process: ChildProcess;
  readonly exchange: string;
  readonly output: { stdout: string; stderr: string };
  readonly status: Promise<number | null>;
}

function startLab(limitSec: number, script: string): RunningLab {
  // The path contains a comma, which QEMU would take as an option separator if it were not escaped.
  const exchange = mkdtempSync(join(tmpdir(), 'dwcp-lab, '));
  directories.push(exchange);
  const args = [LAB, '--limit', `${limitSec}`, '--exchange', exchange, '--', 'sh', '-c', script];
  const lab = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'pipe'] });
  const output = { stdout: '', stderr: '' };
  for (const stream of ['stdout', 'stderr'] as const) {
    lab[stream].setEncoding('utf8').on('data', (text: string) => {
      output[stream] += text;
    });
  }
  const status = once(lab, 'close').then(([code]) => code as number | null);
  return { process: lab, exchange, output, status };
}

function qemusOf({ exchange }: RunningLab): readonly number[] {
  const path = exchange.replaceAll(',', ',,');
  const arg = `local,id=exchange,path=${path},security_model=none,multidevs=remap`;
  return processesWith(arg);
}

async function assertNothingLeft(lab: RunningLab): Promise<void> {
  await until(() => qemusOf(lab).length === 0, 'no QEMU is left');
}

describe('the RDMA lab', () => {
  it("returns a command's output, exit status and exchange files, and discards its other writes", {
    timeout,
  }, async () => {
    const trace = join(checkout, `build/lab-trace-${process.pid}`);
    const script = `echo out; echo err >&2; echo "$LAB_DEVICE" > "$LAB_EXCHANGE/name";
      touch ${trace} && pwd && exit 7`;
    const lab = startLab(60, script);
    assert.equal(await lab.status, 7, lab.output.stderr);
    assert.deepEqual(lab.output, { stdout: `out\n${join(checkout)}\n`, stderr: 'err\n' });
    assert.equal(readFileSync(join(lab.exchange, 'name'), 'utf8'), 'rxe0\n');
    assert.equal(existsSync(trace), false, `${trace} came from the guest`);
    await assertNothingLeft(lab);
  });

  it('kills a command that exceeds the time limit, and exits with 124', { timeout }, async () => {
    const lab = startLab(2, 'echo begun; sleep 86400');
    assert.equal(await lab.status, 124, lab.output.stderr);
    // The limit may run out before a stalled guest has started its shell.
    assert.match(lab.output.stdout, /^(begun\n)?$/);
    assert.equal(lab.output.stderr, '');
    await assertNothingLeft(lab);
  });

  it('leaves no QEMU when it is interrupted', { timeout }, async () => {
    const lab = startLab(600, 'echo begun; sleep 86400');
    await once(lab.process.stdout ?? lab.process, 'data');
    assert.equal(qemusOf(lab).length, 1);
    lab.process.kill('SIGINT');
    assert.equal(await lab.status, 130, lab.output.stderr);
    await assertNothingLeft(lab);
  });

  it('leaves no QEMU when it is killed', { timeout }, async () => {
    const lab = startLab(600, 'sleep 86400');
    await until(() => qemusOf(lab).length > 0, 'QEMU runs');
    lab.process.kill('SIGKILL');
    await lab.status;
    await assertNothingLeft(lab);
  });

  it('exits with 2 for an invalid --limit', async () => {
    const lab = spawn(process.execPath, [LAB, '--limit', 'soon', '--', 'true']);
    assert.deepEqual(await once(lab, 'close'), [2, null]);
  });
});
