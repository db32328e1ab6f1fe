/**
 * The startup checks that need neither a port nor the data directory, and so are safe while the
 * agent is running.
 */

import { pino } from 'pino';
import { validateNodeOptions } from '../actors/options/accept.ts';
import { checkCertificateNodeId } from '../actors/options/certificate.ts';
import { parseFlagRules } from '../actors/rollout/schemas.ts';
import { overridesIn } from '../actors/settings/settings.ts';
import { Credentials } from '../identity/credentials.ts';
import { expiryWarnings } from '../identity/expiry.ts';
import { implausibilityOf, SETTING_KEYS } from '../protocols/settings/table.ts';
import type { AgentConfig } from './config.ts';
import { nodeOptions } from './node-options.ts';
import { watchFlagsFile } from './rollout/flags-file.ts';

/** Returns warnings. Throws the same `DwcpError` that starting the agent would throw. */
export function checkConfig(config: AgentConfig): readonly string[] {
  const logger = pino({ level: 'silent' });
  const credentials = Credentials.load(config.identity);
  const options = validateNodeOptions(nodeOptions(config, logger));
  checkCertificateNodeId(options, credentials);
  if (config.flagsFile !== undefined) {
    const stopWatchingFlagsFile = watchFlagsFile(
      config.flagsFile,
      { setRules: parseFlagRules },
      logger,
    );
    stopWatchingFlagsFile();
  }
  const overrides = overridesIn(options);
  const implausible = SETTING_KEYS.flatMap((key) => {
    const value = overrides[key];
    return value === undefined ? [] : (implausibilityOf(key, value) ?? []);
  });
  return [...expiryWarnings(credentials), ...implausible];
}
