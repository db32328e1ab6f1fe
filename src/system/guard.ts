/** The `Guard` port: a client of `dwcp-guard`, whose format `native/guard/message.h` describes. */

import { connect } from 'node:net';
import { uptime } from 'node:os';
import { z } from 'zod';
import type { Guard, GuardedVm, WatchAnswer } from '../ports/guard.ts';
import { GUEST_KINDS } from '../ports/guest-kinds.ts';
import { DwcpError } from '../util/errors.ts';
import { completeFromPromise } from '../util/promised.ts';

const ANSWER_TIMEOUT_MS = 5_000;
const ANSWER_CHARS_MAX = 4 * 2 ** 20;
const SEE_JOURNAL = 'See "journalctl -u dwcp-guard".';

const number = z.string().regex(/^\d+$/).transform(Number);
const watchdogSchema = z.tuple([z.enum(['hardware', 'software', 'stand-in']), number]);
const vmSchema = z.tuple([
  number,
  number,
  number,
  z.enum(['0', '1']),
  z.string(),
  z.enum(GUEST_KINDS),
  z.string(),
]);

/** `agent` tells this agent's list from those of others on the machine, also after a restart. */
export function socketGuard(socket: string, agent: string): Guard {
  const list = async (): Promise<readonly GuardedVm[]> => {
    try {
      return (await ask(socket, [`list ${agent}`])).records.map(parseVm);
    } catch (error) {
      // A guard that is only restarting leaves its socket in place.
      if (['ENOENT', 'EACCES'].includes(String((error as DwcpError).errno))) return [];
      throw error;
    }
  };
  const watch = async (vms: readonly GuardedVm[]): Promise<WatchAnswer> => {
    const { text, records } = await ask(socket, [`watch ${agent}`, ...vms.map(formatVm)]);
    const [kind, graceMs] = checked(watchdogSchema, text.split(' '));
    return { kind, graceMs, endingVms: records.map((record) => parseVm(record).reference) };
  };
  return {
    // CLOCK_BOOTTIME, rounded down to 10 ms. That can only make a deadline earlier.
    nowUs: () => Math.round(uptime() * 1e6),
    list: (done) => completeFromPromise(list, done),
    watch: (vms, done) => completeFromPromise(() => watch(vms), done),
  };
}

function formatVm({ reference, deadlineUs, isParked }: GuardedVm): string {
  const { pid, startTicks, name, kind, socketPath } = reference;
  const numbers = [pid, startTicks, Math.max(0, Math.floor(deadlineUs)), Number(isParked)];
  return `vm ${numbers.join(' ')} ${name}\n${kind}\n${socketPath}`;
}

function parseVm(record: string): GuardedVm {
  const fields = /^vm (\S+) (\S+) (\S+) (\S+) (.*?)\n(.*?)\n(.*)$/s.exec(record)?.slice(1);
  const [pid, startTicks, deadlineUs, parked, name, kind, socketPath] = checked(vmSchema, fields);
  const reference = { kind, name, pid, startTicks, socketPath };
  return { reference, deadlineUs, isParked: parked === '1' };
}

function checked<T>(schema: z.ZodType<T>, fields: unknown): T {
  const { success, data } = schema.safeParse(fields);
  if (success) return data;
  throw new DwcpError('ERR_DWCP_PROTOCOL', "the answer of this host's guard is malformed", {
    hint: 'Restart it, so that it is of the same release: systemctl restart dwcp-guard',
  });
}

/** Connects within the call, because the guard serves its clients in that order. */
async function ask(
  socket: string,
  request: readonly string[],
): Promise<{ text: string; records: readonly string[] }> {
  const connection = connect({ path: socket, signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS) });
  connection.setEncoding('utf8').end([...request, 'end', ''].join('\0'));
  let answer = '';
  try {
    for await (const piece of connection) {
      answer += piece;
      if (answer.length > ANSWER_CHARS_MAX) break;
    }
  } catch (cause) {
    throw unreachable(socket, (cause as NodeJS.ErrnoException).code ?? 'EIO');
  }
  if (!answer.endsWith('\0end\0')) throw unreachable(socket, 'ECONNRESET');
  const [head = '', ...records] = answer.split('\0').slice(0, -2);
  const text = head.slice(head.indexOf(' ') + 1);
  if (!head.startsWith('error ')) return { text, records };
  const [why, hint = SEE_JOURNAL] = text.split('\n');
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', `this host's guard cannot protect VMs: ${why}`, {
    hint,
  });
}

function unreachable(socket: string, errno: string): DwcpError {
  if (errno === 'ABORT_ERR') {
    const what = `this host's guard did not answer at ${socket} within ${ANSWER_TIMEOUT_MS / 1000} s`;
    return new DwcpError('ERR_DWCP_TIMEOUT', what, { hint: SEE_JOURNAL });
  }
  const hint =
    errno === 'EACCES'
      ? 'Only an agent that runs as root can protect VMs.'
      : 'Run "systemctl start dwcp-guard". Without the package, "dwcp service --write /etc/systemd/system" installs it.';
  const what = `no guard answers on this host at ${socket} (${errno})`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint, errno });
}
