/** The operator's network hook, which connects what dwcp cannot. A peer chooses neither the program nor its arguments. */

import type { TapAttachment, UnsupportedTapState } from '../../../ports/qemu/taps.ts';
import { type Command, type IpLink, runProgram } from '../../vmm/host/iproute.ts';
import { formatUnsupportedTapState } from './attachment.ts';
import { readUnsupportedTapState } from './extras.ts';
import { incompatibleNetworkError } from './plan.ts';

export type HookAction = 'check' | 'up' | 'arrived' | 'down';

export class NetworkHook {
  readonly #command: readonly string[];
  readonly #vm: string;
  readonly #attachment: TapAttachment;

  private constructor(command: readonly string[], vm: string, attachment: TapAttachment) {
    this.#command = command;
    this.#vm = vm;
    this.#attachment = attachment;
  }

  /**
   * The hook for one tap, once it has agreed. Null if the tap needs none, because it has no extras
   * or this host's operator has prepared the same. Rejects with `ERR_DWCP_INCOMPATIBLE`.
   */
  static async of(
    command: readonly string[],
    vm: string,
    attachment: TapAttachment,
    links: readonly IpLink[],
  ): Promise<NetworkHook | null> {
    const { id, name, extras } = attachment;
    if (extras.length === 0) return null;
    const existingState = name === null ? [] : await readUnsupportedTapState(name, links);
    const missing = extras.filter(
      (extra) => !existingState.some((each) => coversTapState(each, extra)),
    );
    if (missing.length === 0) return null;
    if (command.length === 0) {
      const problem = `has ${missing.map(formatUnsupportedTapState).join(', ')}, which dwcp cannot recreate at the destination`;
      const hint =
        "Set network.hook in the destination's configuration (docs/how-to/networks.md), or put the VM on a Linux bridge.";
      throw incompatibleNetworkError(id, problem, hint);
    }
    const hook = new NetworkHook(command, vm, attachment);
    await hook.run('check', name ?? '');
    return hook;
  }

  command(action: HookAction, name: string): Command {
    const { id, extras } = this.#attachment;
    const env = {
      DWCP_VM: this.#vm,
      DWCP_NETDEV: id,
      DWCP_EXTRAS: extras.map(formatUnsupportedTapState).join('\n'),
    };
    return { argv: [...this.#command, action, name], env };
  }

  async run(action: HookAction, name: string): Promise<void> {
    await runProgram(this.command(action, name)).catch((error: Error) => {
      const problem = `was refused by the destination's network hook: ${error.message}`;
      throw incompatibleNetworkError(
        this.#attachment.id,
        problem,
        'Check the program that network.hook names there.',
      );
    });
  }
}

/** Each host has addresses of its own. A label asks for the hook every time. */
function coversTapState(
  existingState: UnsupportedTapState,
  { kind, value }: UnsupportedTapState,
): boolean {
  if (kind !== existingState.kind || kind === 'label') return false;
  return kind === 'address' || value === existingState.value;
}
