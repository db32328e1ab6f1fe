/** `dwcp mode`: pins the tuning mode of a link, or lets the agent choose it from measurements. */
import type { Command } from 'commander';
import { LINK_MODES, type LinkMode } from '../../ports/link-mode.ts';
import { DwcpError } from '../../util/errors.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { addCommand, printResult } from '../output.ts';

interface ModeOptions extends ConnectionOptions {
  readonly force?: string;
  readonly auto?: true;
}

export function addModeCommand(program: Command): void {
  const command = addCommand(
    program,
    'mode <peer>',
    'pin the tuning mode of the link to a host, or make it automatic; persists across restarts',
    'dwcp mode host-b --force internet\n  dwcp mode host-b --auto',
  )
    .option('--force <mode>', LINK_MODES.join(', '))
    .option('--auto', 'choose the mode from measured latency and bandwidth');
  addConnectionOptions(command).action(async (peer: string, options: ModeOptions) => {
    const policy = parseModePolicy(options);
    await withAgent(options, (client) => client.setLinkMode(peer, policy));
    const text = policy === 'auto' ? 'is chosen automatically' : `is pinned to ${policy}`;
    printResult(options, { peer, policy }, `the mode of the link to ${peer} ${text}`);
  });
}

function parseModePolicy({ force, auto }: ModeOptions): LinkMode | 'auto' {
  if (auto === true && force === undefined) return 'auto';
  const mode = LINK_MODES.find((each) => each === force);
  if (mode !== undefined && auto === undefined) return mode;
  throw new DwcpError(
    'ERR_DWCP_USAGE',
    'dwcp mode needs either --force MODE or --auto, but not both',
    {
      hint: `MODE tunes the link to the other host for a kind of network, and must be one of: ${LINK_MODES.join(', ')}.`,
    },
  );
}
