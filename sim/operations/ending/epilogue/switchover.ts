/** A destination loses power as it resumes a VM, and returns before any operator claims the VM. */
import type { Operator } from '../../operator/operator.ts';
import type { Script } from '../../operator/script.ts';
import { SECOND_US } from '../../site/site.ts';

export function* rebootDestination(op: Operator): Script {
  const { site } = op;
  const vm = op.pick(site.vms.filter(({ name }) => name === 'db' || name === 'files'))?.name;
  const from = vm === undefined ? undefined : op.hostOf(vm);
  const to = op.pick(op.agents.filter((other) => other !== from));
  if (vm === undefined || from === undefined || to === undefined) return;
  let isArmed = true;
  let hasLostPower = false;
  site.journal.on('record', (host, { key, change }) => {
    if (!isArmed || host !== to || key !== `guest/${vm}` || change !== 'put') return;
    isArmed = false;
    hasLostPower = true;
    site.world.schedule(site.world.nowUs, 'fault', to.name, 'power cut at the resume', () =>
      site.machine(to).powerOff(SECOND_US, true),
    );
  });
  op.begin(from, { type: 'migrate', vm, options: { to: to.name, disks: 'auto' } }, () => {
    isArmed = false;
  });
  while (isArmed) yield* op.sleep(0.1);
  if (hasLostPower) yield* op.sleep(10);
}
