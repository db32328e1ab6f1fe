/** Stores or deletes a VM's definition, and carries over what outlasts an edit. */

import type { BackingFileFingerprint } from '../../ports/vms.ts';
import type { SettingValues } from '../../protocols/settings/table.ts';
import { type Completion, outcomeOf } from '../../util/errors.ts';
import type { Shelf } from '../consensus/shelf.ts';
import { type Definition, savedHistoryOf } from '../definitions/definition.ts';
import { definitionOf } from './boot-spec.ts';
import { diskLocationFacts, type KnowledgeDependencies } from './knowledge.ts';
import type { PortAction } from './procedures.ts';

export function putDefinition(
  dependencies: KnowledgeDependencies,
  definitions: Shelf<Definition>,
  vm: string,
  action: PortAction & { type: 'putDefinition' },
  done: Completion<void>,
): void {
  const { spec, autostart, ifHeld } = action;
  const put = (templates: readonly BackingFileFingerprint[]): void => {
    // Repeating a definition, as a script may, confirms nothing.
    const unconfirmedReason = definitions.get(vm)?.unconfirmed;
    const saved = savedHistoryOf(
      definitions.get(vm),
      dependencies.applied.machine.histories.get(vm),
    );
    const areDisksCurrent = spec?.kind === 'qemu' && spec.disksAreCurrent;
    const isNowConfirmed = unconfirmedReason === 'recovered' && areDisksCurrent;
    const optionalFields = {
      ...(saved && {
        savedHistory: areDisksCurrent ? { hasTpmState: saved.hasTpmState } : saved,
      }),
      ...(templates.length > 0 && { templates }),
      ...(autostart && { autostart }),
      wantsProtection: protectionWishOf(vm, definitions, dependencies.view.settings()),
      ...(unconfirmedReason && !isNowConfirmed && { unconfirmed: unconfirmedReason }),
    };
    const facts = diskLocationFacts(dependencies);
    const definition = outcomeOf(
      () => spec && { ...definitionOf(vm, spec, facts), ...optionalFields },
    );
    if (definition.ok) definitions.put(vm, definition.value, done, { ifHeld });
    else done(definition);
  };
  const { fingerprintBackingFiles } = dependencies.ports;
  if (spec === null || fingerprintBackingFiles === undefined) put([]);
  else fingerprintBackingFiles(spec, (read) => (read.ok ? put(read.value) : done(read)));
}

/** A VM's first definition follows the cluster's setting, and each later one the one before it. */
export function protectionWishOf(
  vm: string,
  definitions: Shelf<Definition>,
  settings: SettingValues,
): Definition['wantsProtection'] {
  if (definitions.document(vm) !== undefined) return definitions.get(vm)?.wantsProtection;
  return settings['failover.protect'] || undefined;
}
