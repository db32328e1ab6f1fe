/** Applies `network.allow` to the ways in which QEMU reaches an interface without a tap from the agent. */
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import { checkInterfaceAllowed, incompatibleNetworkError } from './plan.ts';
import { NETWORK_OPTIONS } from './tap-options.ts';

/** These backends send frames straight through the interface that `ifname=` names. */
const INTERFACE_BACKEND_TYPES = /^(?:af-xdp|netmap)$/;
/** `-set` changes a backend after the agent has read it. */
const BACKEND_OVERRIDE_PATTERN = /^(?:netdev|nic|net)\.([^.]+)\.(?:type|ifname)=/;

/** Throws `ERR_DWCP_INCOMPATIBLE`. */
export function checkNonTapBackendsAllowed(
  options: readonly CommandOption[],
  allow: readonly string[],
): void {
  if (allow.includes('*')) return;
  for (const { name, value } of options) {
    const overriddenBackendId =
      name === 'set' ? BACKEND_OVERRIDE_PATTERN.exec(value ?? '')?.[1] : undefined;
    if (overriddenBackendId !== undefined) {
      const problem = "is changed by -set, which the destination's network.allow cannot follow";
      throw incompatibleNetworkError(
        overriddenBackendId,
        problem,
        'Put the setting into the -netdev option itself.',
      );
    }
    if (!NETWORK_OPTIONS.includes(name)) continue;
    const settings = OptionSettings.read(value ?? '', 'type');
    const type = settings.get('type') ?? '';
    if (INTERFACE_BACKEND_TYPES.test(type)) {
      checkInterfaceAllowed(settings.get('id') ?? type, settings.get('ifname') ?? '', { allow });
    }
  }
}
