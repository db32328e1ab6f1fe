/**
 * Reloads the feature flags file. It polls, which also detects that the file, or a symlink to it,
 * was replaced.
 */
import { readFileSync, statSync } from 'node:fs';
import type { Logger } from 'pino';
import { parse as parseYaml } from 'yaml';
import type { Flags } from '../../ports/rollout.ts';
import { DwcpError } from '../../util/errors.ts';

const FILE_POLL_INTERVAL_MS = 1000;
/** The parser runs on the event loop, and its time grows with the square of the keys. */
const FILE_KIB_MAX = 32;

/**
 * Applies the file now and whenever it changes, and returns a function that stops polling. Throws
 * `ERR_DWCP_CONFIG` if the file is invalid now; later errors are logged once and leave the rules
 * unchanged. A file that is empty at the start has no rules. One that becomes empty counts as
 * invalid, because editors truncate before they write.
 */
export function watchFlagsFile(
  file: string,
  flags: Pick<Flags, 'setRules'>,
  logger: Logger,
): () => void {
  let appliedText: string | null = null;
  let lastProblem = '';
  const reloadRules = (): DwcpError | null => {
    try {
      if (statSync(file).size > FILE_KIB_MAX * 1024)
        throw new Error(`it is larger than ${FILE_KIB_MAX} KiB`);
      const text = readFileSync(file, 'utf8');
      const isTruncated = text === '' && appliedText !== null;
      if (text !== appliedText) flags.setRules(isTruncated ? null : (parseYaml(text) ?? {}));
      appliedText = text;
      return null;
    } catch (cause) {
      const { message, hint } = cause as DwcpError;
      return new DwcpError('ERR_DWCP_CONFIG', `${file}: ${message.split('\n')[0]}`, {
        hint: `${hint ?? 'Check that the file is readable YAML.'} A file without rules must contain {}.`,
      });
    }
  };
  const refusal = reloadRules();
  if (refusal !== null) throw refusal;
  const timer = setInterval(() => {
    const problem = reloadRules()?.message ?? '';
    if (problem !== '' && problem !== lastProblem)
      logger.error({ problem }, 'the flags file is invalid; the previous rules stay in use');
    lastProblem = problem;
  }, FILE_POLL_INTERVAL_MS).unref();
  return () => clearInterval(timer);
}
