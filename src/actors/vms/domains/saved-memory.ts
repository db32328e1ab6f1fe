/** Acts on the log's verdicts about the memory that this host saved from parked domains. */

import type { DomainStartOptions } from '../../../ports/domains.ts';
import type { SavedMemories } from '../../../ports/libvirt/saved-memory.ts';
import type { HostKnowledge } from '../../../protocols/vms/procedure.ts';
import { savedMemoryVerdict } from '../../../protocols/vms/protection/saved-memory.ts';
import type { FencingDependencies } from '../fencing.ts';

export interface SavedMemoryDependencies extends Pick<FencingDependencies, 'warn'> {
  readonly knowledge: HostKnowledge;
}

/** The log must have reached this agent's start. */
export function discardOutdatedMemory(
  savedMemories: SavedMemories,
  { knowledge, warn }: SavedMemoryDependencies,
): void {
  for (const saved of savedMemories.list()) {
    const verdict = savedMemoryVerdict(saved, knowledge);
    if (verdict.type !== 'discard') continue;
    savedMemories.discard(saved.name);
    warn({ vm: saved.name }, discardedText(saved.name, verdict.reason));
  }
}

/** For a domain that this host has just registered. */
export function restoreOptionsOf(
  vm: string,
  savedMemories: SavedMemories,
  dependencies: SavedMemoryDependencies,
): Pick<DomainStartOptions, 'restoresMemory' | 'onMemoryLost'> {
  const { knowledge, warn } = dependencies;
  discardOutdatedMemory(savedMemories, dependencies);
  const saved = savedMemories.get(vm);
  return {
    restoresMemory: saved !== null && savedMemoryVerdict(saved, knowledge).type === 'restore',
    onMemoryLost: ({ message }) => warn({ vm }, discardedText(vm, message)),
  };
}

function discardedText(vm: string, reason: string): string {
  return `the memory of "${vm}" that was saved at this host's shutdown is discarded: ${reason}`;
}
