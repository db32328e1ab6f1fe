import type { QemuLaunch } from '../../../src/ports/qemu/launch-data.ts';
import type { Confinement } from '../../../src/ports/qemu/process-setup.ts';
import type { LiveVmDefinition } from '../../../src/ports/vmm/definition.ts';
import { EMPTY_LAUNCH } from '../../../src/ports/vmm/launch-data.ts';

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

/** The only argument of a simulated QEMU, if its RAM is in a shared file. */
export const SHARED_RAM_ARGUMENT = '-shared-ram';

/** The launch data of a QEMU without devices, with every part that a destination requires. */
export const BARE_LAUNCH: QemuLaunch = {
  ...EMPTY_LAUNCH,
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
  runTime: [],
  bitmaps: [],
  settings: { capabilities: {}, parameters: {} },
};
