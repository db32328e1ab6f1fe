/**
 * Reloads the feature flags file. It polls, which also detects that the file, or a symlink to it,
 * was replaced.
 */
import { readFileSync } from 'node:fs';
import type { Logger } from 'pino';
import { parse as parseYaml } from 'yaml';
import type { Flags } from '../../ports/rollout.ts';
import { DwcpError } from '../../util/errors.ts';

const READ_EVERY_MS = 1000;

/**
 * Applies the file now and whenever it changes, and returns a function that stops polling. Throws
 * `ERR_DWCP_CONFIG` if the file is invalid now; later errors are logged once and leave the rules
 * unchanged. A file that is empty at the start has no rules. One that becomes empty counts as
 * invalid, because editors truncate before they write.
 */
export function followFlagsFile(
  file: string,
  flags: Pick<Flags, 'setRules'>,
  logger: Logger,
): () => void {
  let applied: string | null = null;
  let complaint = '';
  const read = (): DwcpError | null => {
    try {
      const text = readFileSync(file, 'utf8');
      const isTruncated = text === '' && applied !== null;
      if (text !== applied) flags.setRules(isTruncated ? null : (parseYaml(text) ?? {}));
      applied = text;
      return null;
    } catch (cause) {
      const { message, hint } = cause as DwcpError;
      return new DwcpError('ERR_DWCP_CONFIG', `${file}: ${message.split('\n')[0]}`, {
        hint: `${hint ?? 'Check that the file is readable YAML.'} A file without rules must contain {}.`,
      });
    }
  };
  const refusal = read();
  if (refusal !== null) throw refusal;
  const timer = setInterval(() => {
    const problem = read()?.message ?? '';
    if (problem !== '' && problem !== complaint)
      logger.error({ problem }, 'the flags file is invalid; the previous rules stay in use');
    complaint = problem;
  }, READ_EVERY_MS).unref();
  return () => clearInterval(timer);
}
