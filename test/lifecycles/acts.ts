/**
 * An operator's action on a VM, with the VM's expected state afterwards. Null means that it does
 * not apply to a VM in that state.
 */
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { VmModel } from './model.ts';

export interface Act {
  readonly name: string;
  readonly after: (vm: VmModel, files: Files) => VmModel | null;
  /** The VM's state between the action's commands, if it differs from both before and after. */
  readonly halfway?: (vm: VmModel) => VmModel;
  /** The action can deadlock a QEMU that is starting a migration. See docs/limits.md. */
  readonly isUnsafeInMigration?: true;
  readonly perform: (qmp: Qmp, after: VmModel) => Promise<unknown>;
}

/** The files that actions use. Each overlay name is handed out only once. */
export interface Files {
  readonly discs: readonly string[];
  readonly nextOverlay: () => string | null;
}

const TABLETS = ['tablet0', 'tablet1', 'tablet2', 'tablet3'];
/**
 * One module per memory slot. They are never unplugged, because that needs a guest operating
 * system.
 */
const MODULES = ['module0', 'module1'];
const MODULE_BYTES = 2 ** 21;

export const ACTS: readonly Act[] = [
  {
    name: 'pause',
    after: (vm) => (vm.status === 'running' ? { ...vm, status: 'paused' } : null),
    perform: (qmp) => qmp.ask('stop'),
  },
  {
    name: 'go on',
    after: (vm) => (vm.status === 'paused' ? { ...vm, status: 'running' } : null),
    perform: (qmp) => qmp.ask('cont'),
  },
  {
    name: 'plug',
    after: (vm) => plugged(vm, TABLETS),
    perform: async (qmp, { devices }) => {
      // QEMU refuses the tablets that are already plugged in, so ignore errors.
      for (const id of devices.filter((device) => TABLETS.includes(device))) {
        await qmp.ask('device_add', { driver: 'usb-tablet', id, bus: 'usb.0' }).catch(() => {});
      }
    },
  },
  {
    name: 'unplug',
    after: (vm) => {
      const id = vm.devices.find((device) => TABLETS.includes(device));
      return id === undefined ? null : { ...vm, devices: vm.devices.filter((one) => one !== id) };
    },
    perform: async (qmp, { devices }) => {
      for (const id of TABLETS.filter((one) => !devices.includes(one))) {
        await qmp.ask('device_del', { id }).catch(() => {});
      }
    },
  },
  {
    name: 'plug memory',
    isUnsafeInMigration: true,
    after: (vm) => plugged(vm, MODULES),
    perform: async (qmp, { devices }) => {
      for (const id of devices.filter((device) => MODULES.includes(device))) {
        const memory = { id: `${id}.ram`, size: MODULE_BYTES, share: true };
        await qmp
          .ask('object-add', { 'qom-type': 'memory-backend-memfd', ...memory })
          .catch(() => {});
        await qmp.ask('device_add', { driver: 'pc-dimm', id, memdev: memory.id }).catch(() => {});
      }
    },
  },
  {
    name: 'eject',
    after: (vm) => (vm.disc === null ? null : { ...vm, disc: null }),
    perform: (qmp) => qmp.ask('eject', { device: 'disc', force: true }),
  },
  {
    name: 'insert',
    after: (vm, { discs }) => {
      const disc = discs.find((other) => other !== vm.disc);
      return disc === undefined ? null : { ...vm, disc };
    },
    perform: (qmp, { disc }) => {
      const medium = { filename: disc, format: 'raw', 'read-only-mode': 'read-only' };
      return qmp.ask('blockdev-change-medium', { device: 'disc', ...medium, force: true });
    },
  },
  {
    name: 'snapshot',
    after: (vm, files) => {
      const disk = files.nextOverlay();
      return disk === null ? null : { ...vm, disk };
    },
    perform: (qmp, { disk }) => {
      const overlay = { 'snapshot-file': disk, format: 'qcow2', mode: 'absolute-paths' };
      return qmp.ask('blockdev-snapshot-sync', { device: 'disk', ...overlay });
    },
  },
  {
    name: 'reset',
    after: (vm) => (vm.status === 'shutdown' ? null : vm),
    perform: async (qmp) => {
      await qmp.ask('set-action', { reboot: 'reset' });
      await qmp.ask('system_reset');
    },
  },
  {
    name: 'shut off',
    after: (vm) => (vm.status === 'running' ? { ...vm, status: 'shutdown' } : null),
    perform: async (qmp) => {
      await qmp.ask('set-action', { reboot: 'shutdown' });
      await qmp.ask('system_reset');
    },
  },
  {
    name: 'switch on',
    halfway: (vm) => ({ ...vm, status: 'paused' }),
    after: (vm) => (vm.status === 'shutdown' ? { ...vm, status: 'running' } : null),
    perform: async (qmp) => {
      await qmp.ask('set-action', { reboot: 'reset' });
      await qmp.ask('system_reset');
      await qmp.ask('cont');
    },
  },
];

/** Returns the model with the first missing device of `ids` added, or null if it has them all. */
function plugged(vm: VmModel, ids: readonly string[]): VmModel | null {
  const id = ids.find((one) => !vm.devices.includes(one));
  return id === undefined ? null : { ...vm, devices: [...vm.devices, id].sort() };
}
