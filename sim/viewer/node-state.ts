/** The state of a whole agent, as the viewer shows it. */
import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';

/** Null while the agent starts. */
export function nodeState(node: SpawnedNode | null): object | null {
  if (node === null) return null;
  const { ownership, view } = node;
  const { leader, term, appliedIndex } = ownership.group();
  const owners = ownership.list().map(({ vm, owner, epoch, migration }) => {
    const way = migration === null ? '' : `, moving to ${migration.to}`;
    return [`owner of ${vm}`, `${owner}, epoch ${epoch}${way}`];
  });
  const guests = [...view.guests.values()].map(({ name, state, migrationId }) => {
    const phase = view.migrations.get(migrationId ?? '')?.phase;
    return [`guest ${name}`, phase === undefined ? state : `${state}, ${phase}`];
  });
  const links = [...view.links.keys()];
  return { leader, term, appliedIndex, links, ...Object.fromEntries([...owners, ...guests]) };
}
