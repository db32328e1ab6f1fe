/**
 * A shell that kills a QEMU and its swtpm once this agent ends or hangs, because the guard no longer
 * watches a VM that is being saved. swtpm writes a file when QEMU asks for its state, so until then
 * the shell also covers the state's directory with a copy, on this host only.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { DwcpError } from '../../../util/errors.ts';
import { MEMORY_DIRECTORY } from '../../host/short-path.ts';
import type { ProcessIdentity } from '../../process/control.ts';
import type { ReleasableSwtpm } from '../../vmm/handover/tpm.ts';

const HEARTBEAT_INTERVAL_MS = 1_000;
const SILENCE_LIMIT_SECONDS = 30;
/** For the copy, whose storage may hang. */
const START_TIMEOUT_MS = 15_000;

const SCRIPT = `
trap '' HUP INT TERM PIPE
state=$1 copy=$2
shift 2
if [ "$state" ]; then
  mkdir -p "$(dirname "$copy")" && cp -aT "$state" "$copy" && mount --bind "$copy" "$state" ||
    { rm -rf "$copy"; exit 1; }
fi
echo ready
while [ "$(timeout -s KILL ${SILENCE_LIMIT_SECONDS} head -n 1)" ]; do :; done
while [ "$1" ]; do
  [ "$(sed 's/.*) //' "/proc/$1/stat" | cut -d ' ' -f 20)" = "$2" ] && kill -KILL "$1"
  shift 2
done
[ -z "$state" ] || { umount --lazy "$state" && rm -rf "$copy"; }`;

/** Resolves with the function that ends it, which also kills both processes. */
export async function superviseSave(
  qemu: ProcessIdentity,
  swtpm: ReleasableSwtpm | null,
): Promise<() => Promise<void>> {
  const processes = [swtpm?.process ?? [], qemu].flat();
  const args = [
    swtpm?.statePath ?? '',
    join(MEMORY_DIRECTORY, `tpm-${qemu.pid}-${qemu.startTicks}`),
    ...processes.flatMap(({ pid, startTicks }) => [String(pid), String(startTicks)]),
  ];
  const inMountsOfSwtpm = ['--target', String(swtpm?.process.pid ?? process.pid), '--mount'];
  const command = [...inMountsOfSwtpm, '/bin/sh', '-c', SCRIPT, 'dwcp-save', ...args];
  const shell = spawn('nsenter', command, { detached: true });
  const complaint = text(shell.stderr);
  const ended = once(shell, 'close').then(() => complaint, String);
  shell.stdin.on('error', () => {});
  const heartbeat = setInterval(() => shell.stdin.write('alive\n'), HEARTBEAT_INTERVAL_MS).unref();
  const end = async (): Promise<void> => {
    clearInterval(heartbeat);
    shell.stdin.end();
    await ended;
  };
  const isReady = once(shell.stdout, 'data', {
    signal: AbortSignal.timeout(START_TIMEOUT_MS),
  }).then(
    () => null,
    () => "the storage of its TPM's state does not answer",
  );
  const problem = await Promise.race([isReady, ended]);
  if (problem === null) return end;
  void end();
  throw new DwcpError('ERR_DWCP_STORAGE', `cannot prepare the save: ${problem.trim()}`);
}
