/** The QMP commands of the model, apart from the block layer's. */

import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { refusal } from '../disk/block-node.ts';
import { type Commands, socketPathOf } from './command.ts';
import type { QemuCore } from './core.ts';
import { hasInactiveDisks, lockDisks, unlockDisks } from './disk-locks.ts';
import { Receiving } from './receiving.ts';
import { Sending } from './sending.ts';
import { isOver } from './states.ts';

interface Qemu extends QemuCore {
  sending: Sending | null;
  receiving: Receiving | null;
}

const IN_PROGRESS = "There's a migration process in progress";
const SHUTDOWN_US = [1_000, 400_000] as const;

export function commandsOf(qemu: Qemu): Commands {
  return { ...runStateCommands(qemu), ...migrationCommands(qemu), ...otherCommands(qemu) };
}

function runStateCommands(qemu: Qemu): Commands {
  return {
    'query-status': () => ({ status: qemu.runState, running: qemu.runs }),
    stop: () => {
      if (qemu.runState === 'inmigrate') qemu.autostart = false;
      if (qemu.runs) qemu.enter('paused');
    },
    cont: () => {
      const { runState } = qemu;
      if (runState === 'shutdown') throw refusal('Resetting the Virtual Machine is required');
      if (runState === 'finish-migrate') throw refusal('Migration is not finalized yet');
      if (runState === 'inmigrate') qemu.autostart = true;
      else {
        takeDisks(qemu);
        qemu.enter('running');
      }
    },
    system_reset: () => {
      qemu.emit('RESET', { guest: false, reason: 'host-qmp-system-reset' });
      if (['paused', 'postmigrate', 'shutdown'].includes(qemu.runState)) qemu.enter('prelaunch');
    },
    system_wakeup: () => {
      if (qemu.runState === 'suspended') qemu.enter('running');
    },
    system_powerdown: () => {
      qemu.emit('POWERDOWN');
      if (qemu.ignoresPowerButton || qemu.runState === 'suspended') return;
      qemu.after(qemu.simHost.random('guests').between(...SHUTDOWN_US), () => qemu.shutDown());
    },
  };
}

function migrationCommands(qemu: Qemu): Commands {
  const { settings } = qemu;
  const refuseWhileSending = (): void => {
    if (qemu.sending !== null && !isOver(qemu.sending.status)) throw refusal(IN_PROGRESS);
  };
  return {
    'query-migrate-capabilities': () => settings.capabilities(),
    'query-migrate-parameters': () => settings.parameters,
    'migrate-set-capabilities': (args) => {
      refuseWhileSending();
      settings.setCapabilities(args);
    },
    'migrate-set-parameters': (args) => settings.setParameters(args),
    'query-migrate': () => (qemu.sending ?? qemu.receiving)?.info() ?? {},
    migrate: (args) => {
      const path = socketPathOf(args);
      refuseWhileSending();
      if (qemu.runState === 'inmigrate') {
        throw refusal('Guest is waiting for an incoming migration');
      }
      if (qemu.runState === 'postmigrate') {
        throw refusal("Can't migrate the vm that was paused due to previous migration");
      }
      qemu.sending = new Sending(qemu);
      qemu.sending.start(path);
    },
    'migrate-continue': ({ state }) => {
      if (qemu.sending === null) throw refusal('Migration not in expected state: none');
      qemu.sending.continueFrom(state);
    },
    'migrate-start-postcopy': () => {
      if (!settings.has('postcopy-ram')) {
        throw refusal('Enable postcopy with migrate_set_capability before the start of migration');
      }
      if (qemu.sending === null) {
        throw refusal('Postcopy must be started after migration has been started');
      }
      qemu.sending.startPostcopy();
    },
    migrate_cancel: () => qemu.sending?.cancel(),
    'migrate-incoming': (args) => {
      if (qemu.isOld && 'exit-on-error' in args)
        throw refusal("Parameter 'exit-on-error' is unexpected");
      if (qemu.receiving !== null) {
        throw refusal('The incoming migration has already been started');
      }
      if (qemu.runState !== 'inmigrate') {
        throw refusal("'-incoming' was not specified on the command line");
      }
      qemu.receiving = new Receiving(qemu, socketPathOf(args), args['exit-on-error'] !== false);
      qemu.receiving.listen();
    },
  };
}

/**
 * Takes the image locks, but only fails for a QEMU that has migrated. Locks do not work on all
 * shared storage, so the model must not let them hide a second boot of the VM.
 */
function takeDisks(qemu: Qemu): void {
  const hasMigrated = qemu.sending !== null || qemu.receiving !== null;
  if (!lockDisks(qemu) && hasMigrated) throw refusal('Failed to get "write" lock');
}

function otherCommands(qemu: Qemu): Commands {
  return {
    'announce-self': () => {},
    'query-cpus-fast': () => [{ 'thread-id': qemu.pid + 1 }],
    'query-kvm': () => ({ enabled: true, present: true }),
    'query-stats': () => {
      const stats = [
        { name: 'nested_run', value: Number(qemu.isNesting) },
        { name: 'guest_mode', value: false },
      ];
      return [{ provider: 'kvm', stats }];
    },
    'blockdev-set-active': ({ active }) => {
      if (qemu.isOld) throw refusal('The command blockdev-set-active has not been found');
      if (active) takeDisks(qemu);
      else unlockDisks(qemu);
    },
    'xen-save-devices-state': () => {
      if (qemu.runs) return;
      if (qemu.isOld && hasInactiveDisks(qemu))
        qemu.exit('bdrv_inactivate_recurse: Assertion failed');
      else unlockDisks(qemu);
    },
    'calc-dirty-rate': () => {},
    'query-dirty-rate': () => {
      const bytesPerSec = qemu.runs ? (PAGE_BYTES * 1e6) / qemu.operationUs : 0;
      return { status: 'measured', 'dirty-rate': Math.round(bytesPerSec / 2 ** 20) };
    },
  };
}
