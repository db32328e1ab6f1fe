/** `dwcp completion`: prints a shell's completion script, and answers that script's questions. */
import { Argument, type Command } from 'commander';
import { withAgent } from '../../agent-connection.ts';
import { COMPLETION_SCRIPTS, completionCandidates, type NameKind } from '../../completion.ts';
import { addCommand, type JsonOption, printResult } from '../../output.ts';

type Shell = keyof typeof COMPLETION_SCRIPTS;

/** Somebody is waiting at a prompt, so an agent without a quorum is not waited for. */
const NAME_LOOKUP_TIMEOUT_MS = 1_500;

export function addCompletionCommand(program: Command): void {
  addCommand(
    program,
    'completion',
    "print a shell's completion script; given the words typed so far, complete the last",
    'source <(dwcp completion bash)',
  )
    .addArgument(new Argument('<shell>').choices(Object.keys(COMPLETION_SCRIPTS)))
    .argument('[words...]')
    .action(async (shell: Shell, words: readonly string[], options: JsonOption) => {
      const script = COMPLETION_SCRIPTS[shell];
      if (words.length === 0) return printResult(options, { script }, script.trimEnd());
      const config = words.includes('--config') ? words[words.indexOf('--config') + 1] : undefined;
      const candidates = await completionCandidates(program, words, (kind) =>
        fetchNamesToComplete(kind, config),
      );
      if (options.json || candidates.length > 0) {
        printResult(options, candidates, candidates.join('\n'));
      }
    });
}

/** Returns whatever the agent tells in time, and never fails. */
async function fetchNamesToComplete(
  kind: NameKind,
  config: string | undefined,
): Promise<readonly string[]> {
  const names = new Set<string>();
  await withAgent(config === undefined ? {} : { config }, (client) => {
    const collectNames = async (): Promise<void> => {
      if (kind === 'host') for (const { host } of await client.groupMembers()) names.add(host);
      else {
        for (const { vm } of (await client.status()).owners) names.add(vm);
        for (const { vm } of await client.definedVms()) names.add(vm);
      }
    };
    const timeout = new Promise((resolve) => setTimeout(resolve, NAME_LOOKUP_TIMEOUT_MS).unref());
    return Promise.race([collectNames(), timeout]);
  }).catch(() => {});
  return [...names].sort();
}
