// Turns x-ignore-shared off in a QEMU whose agent ended during a direct switchover. With it on, a save
// or a snapshot would lack the VM's RAM. Arguments: PID QMP-SOCKET, or PID LIBVIRT-URI UUID.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';

const ATTEMPTS_MAX = 600;
const RETRY_DELAY_MS = 500;
const ANSWER_TIMEOUT_MS = 5_000;
const COMMAND = {
  execute: 'migrate-set-capabilities',
  arguments: { capabilities: [{ capability: 'x-ignore-shared', state: false }] },
};
const [pid, address, uuid] = process.argv.slice(2);

/** True unless QEMU refuses, as it does while it still migrates. */
function askLibvirt() {
  const args = ['--connect', address, 'qemu-monitor-command', uuid, JSON.stringify(COMMAND)];
  try {
    return 'return' in JSON.parse(execFileSync('virsh', args, { timeout: ANSWER_TIMEOUT_MS }));
  } catch {
    return false;
  }
}

/** Also true without an answer: the socket takes one client, so the next agent has taken over. */
async function askQemu() {
  const socket = connect(address).setTimeout(ANSWER_TIMEOUT_MS, () => process.exit());
  for await (const line of createInterface({ input: socket })) {
    const message = JSON.parse(line);
    if (message.QMP)
      socket.write(`{"execute":"qmp_capabilities"}${JSON.stringify({ ...COMMAND, id: 'clear' })}`);
    if (message.id !== 'clear') continue;
    socket.destroy();
    return 'return' in message;
  }
  return true;
}

for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt += 1) {
  await delay(RETRY_DELAY_MS);
  // A question to a frozen QEMU would hang libvirtd. Only an agent thaws it, and then does this itself.
  if (!/^State:\s+[RSD]/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'))) break;
  if (uuid === undefined ? await askQemu() : askLibvirt()) break;
}
