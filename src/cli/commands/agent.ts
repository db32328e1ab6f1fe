/**
 * `dwcp agent`: runs the host agent in the foreground until it gets a signal. VMs keep running
 * after it exits.
 */
import type { Command } from 'commander';
import { CONFIG_DEFAULT_HELP, requireConfigFile } from '../../agent/config-file.ts';
import { loadAgentDependencies } from '../agent-dependencies.ts';
import type { AgentOptions } from '../foreground-agent.ts';
import { type Library, loadLibrary } from '../library.ts';
import { addCommand } from '../output.ts';

export function addAgentCommand(
  program: Command,
  load: () => Promise<Library> = loadLibrary,
): void {
  addCommand(
    program,
    'agent',
    'run the agent of this host in the foreground; VMs keep running when it exits',
    'dwcp agent --config agent.yaml',
  )
    .option('--config <file>', `YAML configuration (${CONFIG_DEFAULT_HELP})`)
    .action(async (options: Partial<AgentOptions>) => {
      const config = requireConfigFile(options.config);
      await loadAgentDependencies();
      const { importPrecompiled } = await import('../precompiled-import.ts');
      const [{ runInForeground }] = await importPrecompiled(() =>
        Promise.all([
          import('../foreground-agent.ts'),
          import('../../actors/assembly/real-dependencies.ts'),
          loadLibrary(),
        ]),
      );
      (await import('../agent-heap.ts')).prepareAgentHeap();
      await runInForeground({ ...options, config }, load);
    });
}
