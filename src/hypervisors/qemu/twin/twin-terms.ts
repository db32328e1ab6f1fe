/** The launch settings of a twin, validated because they come from a peer. */
import { DwcpError } from '../../../util/errors.ts';
import { readCommandLine, writeCommandLine } from '../command-line.ts';
import { asDefinition, differenceBetween, type VmDefinition } from '../definition.ts';
import { checkPeerArguments, checkWords } from '../launch-arguments.ts';
import { asMonitors, type Monitor } from '../monitors.ts';
import { asTapLinks, type TapLink } from './networks.ts';
import { plainTaps } from './tap-links.ts';

export interface TwinTerms {
  readonly args: readonly string[];
  /** Where files without a full path lie. */
  readonly folder: string;
  readonly sharedDisks: readonly string[];
  readonly monitors: readonly Monitor[];
  readonly taps: readonly TapLink[];
  /** Null from an earlier release, which knows its VM by its command line alone. */
  readonly vm: VmDefinition | null;
}

export function readTwinTerms(launch: Readonly<Record<string, unknown>>): TwinTerms {
  const words = checkWords(launch['args']);
  const taps = asTapLinks(launch['taps']);
  // `taps` replaces the source's scripts. Without `taps` the scripts stay, and `checkPeerArguments` refuses them.
  const args = taps === null ? words : writeCommandLine(plainTaps(readCommandLine(words)));
  const { folder, sharedDisks } = launch;
  return {
    args: checkPeerArguments(args),
    folder: typeof folder === 'string' ? folder : '',
    sharedDisks: Array.isArray(sharedDisks) ? sharedDisks.filter(isText) : [],
    monitors: asMonitors(launch['monitors']),
    taps: taps ?? [],
    vm: asDefinition(launch['vm']),
  };
}

function isText(value: unknown): value is string {
  return typeof value === 'string';
}

/** Throws `ERR_DWCP_INCOMPATIBLE` when the twin differs from the source's VM. */
export function checkDefinition(name: string, wanted: VmDefinition, found: VmDefinition): void {
  const difference = differenceBetween(wanted, found);
  if (difference === null) return;
  const what = `the twin of "${name}" would be another VM: ${difference}`;
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: 'Both hosts need the same devices, files and storage, and a QEMU that knows them.',
  });
}
