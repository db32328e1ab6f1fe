/**
 * Runs a command that is plainly wrong for a healthy VM. The agents can detect that and must refuse
 * it.
 */
import type { SimHost } from '../../world/world.ts';
import type { Command } from '../operator/commands.ts';
import type { Operator } from '../operator/operator.ts';
import { type Script, wait } from '../operator/script.ts';

export function* makeMistake(op: Operator, vm: string): Script {
  const owner = op.hostOf(vm);
  const at = op.pick(op.agents.filter((host) => host !== owner));
  if (owner === undefined || at === undefined || !seesOwner(op, at, owner, vm)) return;
  const mistakes: readonly Command[] = [
    { type: 'start', vm, host: at.name },
    { type: 'start', vm, host: owner.name },
    { type: 'claim', vm, discardCopy: false, from: owner.name },
    { type: 'group', change: { type: 'remove', host: owner.name, hostIsFenced: true } },
    ...(op.site.features.has('lostDirectories') ? [] : [{ type: 'alreadyOff', vm } as const]),
  ];
  const command = op.pick(mistakes) as Command;
  op.site.world.sometimes('an operator made a mistake');
  const isFalseAssertion = command.type === 'claim' || command.type === 'group';
  yield* wait((resume) => {
    const endWatch = isFalseAssertion ? powerOffWhenSilent(op, at, owner) : () => {};
    op.begin(at, command, (outcome) => {
      endWatch();
      resume(outcome);
    });
  });
}

function seesOwner(op: Operator, at: SimHost, owner: SimHost, vm: string): boolean {
  const member = op.members(at).find(({ host }) => host === owner.name);
  const isSettled = op.listed(owner, vm)?.migrationId === null && op.ownerOf(at, vm) === owner;
  return isSettled && member?.connected === true;
}

/**
 * If a fault breaks the link, `at` can no longer detect that the operator's "fenced" is false. The
 * owner is then powered off to make it true.
 */
function powerOffWhenSilent(op: Operator, at: SimHost, owner: SimHost): () => void {
  const machine = op.site.machine(owner);
  let unlock: (() => void) | null = null;
  const watch = op.site.agents.node(at)?.view.events$.subscribe((event) => {
    if (event.type !== 'peerDown' || event.peer !== owner.name || unlock !== null) return;
    machine.powerOff(0, false);
    unlock = machine.lock();
  });
  return () => {
    watch?.unsubscribe();
    unlock?.();
  };
}
