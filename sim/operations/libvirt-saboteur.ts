/**
 * Strikes right at the calls of a domain's migration: kills libvirtd, the keeper or the agent, or
 * lets an operator use virsh. Each seed enables a few calls and a few kinds of fault.
 */
import type { SimHost } from '../world/world.ts';
import type { CatalogVm } from './site/catalog.ts';
import { SECOND_US, type Site } from './site/site.ts';
import { virshResume, virshStart } from './tasks/virsh.ts';

const FAULT_ACTIONS = ['killDaemon', 'killKeeper', 'killAgent', 'resume', 'start'] as const;
const CALLS = /^(?:begin|prepare|perform|finish|confirm|abortJob|resume|start|define|undefine)\b/;
const ARMED_PERMYRIAD = 3_000;
const INJECT_PERMYRIAD = 3_500;
const COOL_DOWN_US = 2 * SECOND_US;

type FaultAction = (typeof FAULT_ACTIONS)[number];

export function sabotageLibvirt(site: Site): void {
  const { world, journal, libvirt } = site;
  const random = world.random('libvirt saboteur');
  const pick = <T>(choices: readonly T[]): T => choices[random.below(choices.length)] as T;
  const armed = new Map<string, boolean>();
  let coolDownUntilUs = 0;
  const inject = (action: FaultAction, host: SimHost): void => {
    const forUs = random.between(0, pick([0.05, 2, 2, 12]) * SECOND_US);
    if (action === 'killDaemon') libvirt?.killDaemon(host, forUs);
    if (action === 'killKeeper') libvirt?.killKeepers(host);
    if (action === 'killAgent') site.machine(host).stopAgent(forUs);
    if (action === 'resume') for (const each of world.hosts) virshResume(site, each);
    if (action === 'start') virshStart(site, pick<CatalogVm>(site.vms), pick(world.hosts));
  };
  journal.on('libvirtCall', (host, { call }) => {
    if (site.isCalm || world.nowUs < coolDownUntilUs || !CALLS.test(call)) return;
    const isArmed = armed.get(call) ?? random.chance(ARMED_PERMYRIAD);
    armed.set(call, isArmed);
    if (!isArmed || !random.chance(INJECT_PERMYRIAD)) return;
    coolDownUntilUs = world.nowUs + COOL_DOWN_US;
    // A second and third blow find the guards that the first has left standing.
    let atUs = world.nowUs;
    for (let left = random.between(1, 3); left > 0; left -= 1) {
      const action = pick(FAULT_ACTIONS);
      atUs += random.between(0, pick([0, 3_000, 30_000, 300_000]));
      world.schedule(atUs, 'fault', host.name, `${action} at ${call}`, () => {
        if (!site.isCalm) inject(action, host);
      });
    }
  });
}
