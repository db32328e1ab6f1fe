/**
 * `dwcp demo --page`: two VMs keep migrating slowly enough to watch, and two more are left for the
 * user to migrate from the web UI.
 */
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { WEB_UI_ACTIONS } from '../../agent/web-ui/permissions.ts';
import { startDemoCluster } from '../../lab/cluster.ts';
import { withCleanUp } from '../../lab/interruption.ts';
import { RoundRobinMigrator } from '../../lab/round-robin-migrator.ts';
import { DwcpError } from '../../util/errors.ts';
import { integerInRange } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import { shell } from '../../util/shell.ts';
import { printNote, printResult } from '../output.ts';
import type { DemoCommandOptions } from './options.ts';

const GUEST_OPTIONS = { memoryBytes: 64 * 2 ** 20, dirtyBytesPerSec: 2 ** 20 };
const INITIAL_HOST_BY_VM = { web: 'a', db: 'c', mail: 'a', wiki: 'a' };
const MIGRATING_VMS = ['web', 'db'];
const DELAY_BETWEEN_MIGRATIONS_MS = 2000;

export async function runWebUiDemo(options: DemoCommandOptions): Promise<void> {
  const seconds = validateInput(integerInRange({ min: 1, max: 86_400 }), '--page', options.page);
  const report = (line: string) => printNote(line);
  const stopController = new AbortController();
  const clusterStarting = startDemoCluster({
    signal: stopController.signal,
    settings: {
      page: { actions: WEB_UI_ACTIONS },
      group: { electionMs: options.electionMs },
      link: { mode: 'datacenter', maxBandwidth: '8MiB/s' },
    },
  });
  const stop = async (): Promise<void> => {
    stopController.abort();
    await (await clusterStarting.catch(() => null))?.stop();
  };
  await withCleanUp(stop, async () => {
    const cluster = await clusterStarting;
    const migrator = new RoundRobinMigrator(cluster);
    for (const [vm, host] of Object.entries(INITIAL_HOST_BY_VM))
      await migrator.startVmWhenReady(vm, host, GUEST_OPTIONS);
    const { url } = await migrator.client('a').call('openPage', {});
    const config = join(cluster.directory, 'a.yaml');
    report(
      `web and db keep migrating for ${seconds} s, or until Ctrl-C; migrate mail and wiki from the web UI`,
    );
    report(
      `the link works once, within a minute; for another: ${shell`npx dwcp ui --config ${config}`}`,
    );
    printResult(options, { url, config }, url);
    const endMs = performance.now() + seconds * 1000;
    const keepMigrating = async (vm: string): Promise<void> => {
      while (performance.now() < endMs && !stopController.signal.aborted) {
        const outcome = await migrateAndDescribe(migrator, vm);
        if (!stopController.signal.aborted) report(`${vm}: ${outcome}`);
        await delay(DELAY_BETWEEN_MIGRATIONS_MS);
      }
    };
    await Promise.all(MIGRATING_VMS.map(keepMigrating));
  });
}

/**
 * Migrates the VM once and describes the outcome. Errors are expected, since the user may cancel
 * the migration or start another.
 */
async function migrateAndDescribe(migrator: RoundRobinMigrator, vm: string): Promise<string> {
  try {
    const { from, to, stoppedMs } = await migrator.migrateToNextHost(vm);
    return `migrated from ${from} to ${to}, downtime ${Math.round(stoppedMs)} ms`;
  } catch (error) {
    if (error instanceof DwcpError) return error.message;
    throw error;
  }
}
