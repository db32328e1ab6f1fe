/** Opens a replay file together with the build of the simulator that can reproduce it. */

import type { AnyScenario } from '../../../sim/campaign/registry.ts';
import { findBug, readBugs } from '../../../sim/museum/bug.ts';
import { bugOfReplay, plantBug } from '../../../sim/museum/workshop.ts';
import type { Replay } from '../../../sim/replay.ts';
import { currentGitCommit } from '../../system/commit.ts';
import { readText } from '../files.ts';
import { printNote } from '../output.ts';
import { loadSimTools, type SimTools } from './tools.ts';

export interface LoadedReplay extends Disposable {
  readonly tools: SimTools;
  readonly replay: Replay;
  readonly scenario: AnyScenario;
}

/**
 * Opens a simulator replay file. A replay from `sim museum`, which injects known bugs on purpose,
 * needs its bug injected again. That is done in a temporary copy of the code, which is removed on
 * dispose.
 */
export async function openReplay(file: string): Promise<LoadedReplay> {
  const text = readText(file);
  const bug = bugOfReplay(text);
  if (bug !== null) printNote(`planting ${bug} in a copy`);
  const buildWithPlantedBug = bug === null ? null : plantBug(findBug(readBugs(), bug));
  try {
    const tools = await loadSimTools(buildWithPlantedBug?.module('sim/tools.js'));
    const replay = tools.parseReplay(text, file);
    warnOfOtherCommit(replay);
    const scenario = await tools.loadScenario(replay.scenario);
    return { tools, replay, scenario, [Symbol.dispose]: () => buildWithPlantedBug?.remove() };
  } catch (error) {
    buildWithPlantedBug?.remove();
    throw error;
  }
}

function warnOfOtherCommit({ commit }: Replay): void {
  const localCommit = currentGitCommit();
  if (commit === localCommit || commit === 'unknown') return;
  printNote(`recorded at commit ${commit}, this is ${localCommit}: replaying draws by label`);
}
