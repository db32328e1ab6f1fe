/** The rule that a command in a message can be pasted into a shell, whatever a VM is called. */
import { lineOf } from './rules.ts';
import type { SourceFile } from './source-file.ts';

const PROGRAMS =
  'virsh|systemctl|journalctl|qemu-img|chmod|chown|mkdir|rm|mv|cp|ip link|openssl|setfacl';
const DWCP_COMMANDS =
  'vm|migrate|explain|forecast|events|moves|cutover|cancel|limit|host|group|cluster|evacuate|plan|keys|token|join|config|rollout|evidence|backup|restore|ui|sim';

/** A command, up to the prose after it: words, options, placeholders and values. */
const COMMAND = new RegExp(
  `(?:\\b(?:${PROGRAMS}|dwcp (?:${DWCP_COMMANDS}))|--[a-z-]*disk)(?: (?:[\\w=/>&-]|\\.\\.\\.|\\$\\{[^{}\`]*\\})+)+`,
  'g',
);

/** Host names, IDs, constants and fixed words, whose characters a shell leaves alone. */
const PLAIN_VALUE =
  /(?:\b(?:host|self|owner|to|id|verb|example|host\.name)|Host|Id|\b[A-Z_]+)$|^describeProposal\(/;

export function unquotedCommandProblems({ path, text }: SourceFile): string[] {
  const untagged = text.replace(/\bshell`[^`\n]*`/g, '');
  return [...untagged.matchAll(COMMAND)].flatMap(({ 0: command, index }) =>
    [...command.matchAll(/\$\{([^}]*)\}/g)]
      .filter(([, value = '']) => !PLAIN_VALUE.test(value))
      .map(([value]) => `${path}:${lineOf(untagged, index)}: quote ${value} with shell\`...\``),
  );
}
