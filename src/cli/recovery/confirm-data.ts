/** `dwcp host confirm-data`. */
import { forgetDirectoryOrigin } from '../../actors/assembly/directory-origin.ts';
import { requireConfigFile } from '../../agent/config-file.ts';
import { lockDataDirectory } from '../../storage/data-directory-lock.ts';
import { type ConnectionOptions, loadConfig } from '../agent-connection.ts';
import { printResult } from '../output.ts';

export async function confirmDataDirectory(options: ConnectionOptions): Promise<void> {
  const { id: host, dataDir } = await loadConfig(requireConfigFile(options.config));
  const lock = await lockDataDirectory(dataDir);
  await forgetDirectoryOrigin(dataDir).finally(() => lock.release());
  const text = `${host} now uses ${dataDir} as its original data directory; start its agent: systemctl start dwcp`;
  printResult(options, { host, dataDir }, text);
}
