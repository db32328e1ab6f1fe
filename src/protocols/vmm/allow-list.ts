/** What the allow lists of both drivers have in common. */
import { DwcpError } from '../../util/errors.ts';

export function isInsideDirectories(path: string, directories: readonly string[]): boolean {
  if (path.split('/').includes('..')) return false;
  return directories.some((directory) => `${path}/`.startsWith(directory.replace(/\/*$/, '/')));
}

export function refusal(vm: string, what: string, remedy: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    `"${vm}" has ${what.slice(0, 300)}, which this host does not accept from another host`,
    {
      hint: `If you trust it, ${remedy} in the agent.yaml of every host that may run the VM, and restart those agents.`,
    },
  );
}

/** `key` is the setting that lists the allowed paths. */
export function pathNotAllowedError(vm: string, path: string, key: string): DwcpError {
  return refusal(vm, `the path ${path}`, `add it or its directory to ${key}`);
}
