// Runs a download command and retries after network failures. Registries reset connections, and npm does not retry a
// truncated package.
import { spawnSync } from 'node:child_process';

const PAUSES_SECONDS = [2, 10, 30, 60];
const NETWORK_FAILED =
  /ECONNRE|ETIMEDOUT|EAI_AGAIN|ENOTFOUND|EINTEGRITY|ERR_SOCKET|Failed to fetch|Could not (resolve|connect)/;

/** Returns the last try's `spawnSync` result, with text output. `pausesSeconds` are the waits between tries. */
export function download(command, args, options = {}, pausesSeconds = PAUSES_SECONDS) {
  const result = spawnSync(command, args, { ...options, encoding: 'utf8', maxBuffer: 1 << 26 });
  const said = `${result.stdout ?? ''}${result.stderr ?? ''}`;
  const [pause, ...later] = pausesSeconds;
  if (result.status === 0 || pause === undefined || !NETWORK_FAILED.test(said)) return result;
  const reason = said.split('\n').find((line) => NETWORK_FAILED.test(line));
  console.error(`dwcp: the network failed, again in ${pause} s: ${reason.trim()}`);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, pause * 1000);
  return download(command, args, options, later);
}
