/** Shell completion. Each shell's script asks dwcp for the candidates, so it never goes out of date. */
import type { Command, Option } from 'commander';

/** Where dwcp has no candidates, each script falls back to file names. */
export const COMPLETION_SCRIPTS: Readonly<Record<'bash' | 'zsh' | 'fish', string>> = {
  bash: `_dwcp() {
  local candidate
  COMPREPLY=()
  while IFS= read -r candidate; do
    COMPREPLY+=("$(printf %q "$candidate")")
  done < <(dwcp completion bash -- "\${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
}
complete -o default -F _dwcp dwcp
`,
  zsh: `#compdef dwcp
_dwcp() {
  local -a candidates=(\${(f)"$(dwcp completion zsh -- "\${(@)words[2,CURRENT]}" 2>/dev/null)"})
  if (( $#candidates )); then compadd -a candidates; else _files; fi
}
if [[ $funcstack[1] == _dwcp ]]; then _dwcp; else compdef _dwcp dwcp; fi
`,
  fish: `function __dwcp_candidates
  set -l current (commandline -ct)
  set -l found (dwcp completion fish -- (commandline -opc)[2..] "$current" 2>/dev/null)
  string join \\n -- $found
  set -q found[1]; or __fish_complete_path "$current"
end
complete -c dwcp -f -a '(__dwcp_candidates)'
`,
};

export type NameKind = 'vm' | 'host';

/** The placeholders of arguments and options that stand for a name in the cluster. */
const NAME_KIND_BY_PLACEHOLDER: Readonly<Record<string, NameKind>> = {
  vm: 'vm',
  host: 'host',
  peer: 'host',
  node: 'host',
  old: 'host',
  new: 'host',
};

/** The candidates for the last of `words`, which are the arguments typed so far. */
export async function completionCandidates(
  program: Command,
  words: readonly string[],
  fetchNames: (kind: NameKind) => Promise<readonly string[]>,
): Promise<readonly string[]> {
  const currentWord = words.at(-1) ?? '';
  const expected = expectedArgumentAfter(program, words.slice(0, -1), currentWord.startsWith('-'));
  const candidates = typeof expected === 'string' ? await fetchNames(expected) : expected;
  return candidates.filter((candidate) => candidate.startsWith(currentWord));
}

function expectedArgumentAfter(
  program: Command,
  words: readonly string[],
  isCompletingOption: boolean,
): NameKind | readonly string[] {
  let command = program;
  let pendingOption: Option | undefined;
  let position = 0;
  for (const word of words) {
    // What follows is another program's command line.
    if (word === '--') return [];
    const child = command.commands.find((each) => [each.name(), each.alias()].includes(word));
    if (pendingOption !== undefined) pendingOption = undefined;
    else if (word.startsWith('-')) {
      pendingOption = command.options.find(({ long, required }) => required && long === word);
    } else if (child !== undefined) command = child;
    else position += 1;
  }
  if (pendingOption !== undefined) {
    const placeholder = /<(.*)>/.exec(pendingOption.flags)?.[1] ?? '';
    return pendingOption.argChoices ?? NAME_KIND_BY_PLACEHOLDER[placeholder] ?? [];
  }
  const help = command.createHelp();
  if (isCompletingOption) return help.visibleOptions(command).flatMap(({ long }) => long ?? []);
  if (command.commands.length > 0) return help.visibleCommands(command).map((each) => each.name());
  const last = command.registeredArguments.at(-1);
  const argument = command.registeredArguments[position] ?? (last?.variadic ? last : undefined);
  return argument?.argChoices ?? NAME_KIND_BY_PLACEHOLDER[argument?.name() ?? ''] ?? [];
}
