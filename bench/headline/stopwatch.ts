/** Times commands with a shell on their host, so that entering the host does not count. */
import { DwcpError } from '../../src/util/errors.ts';
import type { LabHost } from '../libvirt/cluster/host.ts';

export type Command = readonly string[];

export interface Timing {
  /** By the clock of `Date.now()`. */
  readonly startedAtMs: number;
  readonly wallMs: number;
  readonly output: string;
}

const TIMER = 'start=$EPOCHREALTIME; "$@" && echo && echo $start $EPOCHREALTIME';

/** Starts all commands at once. The time runs from the first start to the last end. */
export async function timeCommands(host: LabHost, commands: readonly Command[]): Promise<Timing> {
  const outcomes = await Promise.allSettled(
    commands.map((command) => host.run('bash', '-c', TIMER, 'bash', ...command)),
  );
  const outputs = outcomes.map((outcome, at) => {
    if (outcome.status === 'fulfilled') return outcome.value;
    const { stdout, stderr } = outcome.reason;
    const what = `"${commands[at]?.join(' ')}" failed: ${stdout}${stderr}`;
    throw new DwcpError('ERR_DWCP_GUEST_FAILED', what);
  });
  const momentsMs = outputs
    .flatMap((output) => output.split(/\s/).slice(-2))
    .map((seconds) => 1000 * Number(seconds));
  const startedAtMs = Math.min(...momentsMs);
  return { startedAtMs, wallMs: Math.max(...momentsMs) - startedAtMs, output: outputs.join('\n') };
}
