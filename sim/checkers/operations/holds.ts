/** A held migration does not switch over by itself, and does not stand in the way of a stop. */
import type { Site } from '../../operations/site/site.ts';
import { HeldCopies } from '../held-copies.ts';

export function watchHolds({ journal, world }: Site): HeldCopies {
  const held = new HeldCopies();
  journal.on('asked', (host, { call: { command } }) => {
    if (command.type === 'cutover') held.released(command.migrationId);
    if (command.type !== 'migrate' || command.ids === undefined) return;
    held.asked(command.ids.migrationId, host, command.options.cutoverAt);
  });
  journal.on('entry', (_, { now }) => held.applied(now));
  journal.on('answered', (_, { call: { command }, outcome }) => {
    if (command.type !== 'stop' || outcome.ok || !held.isNamedIn(outcome.error.message)) return;
    world.violate('held-copies', `a held migration blocked a stop: ${outcome.error.message}`);
  });
  return held;
}
