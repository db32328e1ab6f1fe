import type { Confinement } from '../../../src/hypervisors/qemu/confinement/confinement.ts';
import type { LiveVmDefinition } from '../../../src/hypervisors/vmm/definition.ts';
import type { GuestDescription } from '../../../src/ports/hypervisor.ts';

export const UNCONFINED: Confinement = {
  account: null,
  isAgentsAccount: false,
  root: null,
  deniesResourceControl: false,
  deniesElevation: false,
};

export const BARE_MACHINE: LiveVmDefinition = {
  machine: 'simulated',
  cpuModel: '',
  cpuCount: 1,
  memoryBytes: 0,
  devices: [],
  drives: [],
};

/** The launch data of a QEMU without devices, with every part that a destination requires. */
export const BARE_LAUNCH: GuestDescription['launch'] = {
  args: [],
  memory: 'stream',
  folder: '/',
  sharedDisks: [],
  monitors: [],
  confinement: UNCONFINED,
  permissions: {},
  attachments: [],
  vm: BARE_MACHINE,
  cpu: null,
  ramBlocks: {},
  tpm: null,
  settings: { capabilities: {}, parameters: {} },
};
