/** `dwcp agent`: the agent of `startAgent`, with the command's output. */
import { launchAgent } from '../agent/lifecycle/launch.ts';
import { ignoreWriteErrors, isJournalStream } from '../agent/log/destination.ts';
import type { Library } from './library.ts';
import { type JsonOption, printResult } from './output.ts';

/** Rejects with the reason for a failed start or a halt. A signal ends the process instead. */
export function runInForeground(
  options: AgentOptions,
  load: () => Promise<Library>,
): Promise<never> {
  // Other commands end when their reader is gone, but an agent that ends makes its host look dead.
  ignoreWriteErrors(process.stdout.removeAllListeners('error'));
  const onReady = (fields: object, text: string): void => {
    // The unit takes a line without a priority for an error.
    if (isJournalStream(1)) process.stdout.write('<6>');
    printResult(options, { type: 'ready', ...fields }, text);
  };
  const logFormat = options.json ? 'json' : undefined;
  return new Promise((_, reject) => {
    const launchHooks = { loadLibrary: load, logFormat, onReady, onHalt: reject } as const;
    launchAgent({ config: options.config, manageProcess: true }, launchHooks).catch(reject);
  });
}

export interface AgentOptions extends JsonOption {
  readonly config: string;
}
