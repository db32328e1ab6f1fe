/**
 * Failovers by lease from an emulated host, whose guard has a real watchdog: QEMU's i6300esb. File
 * locks do not reach from there to the other hosts, so only the lease keeps two copies apart.
 */
import assert from 'node:assert/strict';
import { existsSync, readFileSync, truncateSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { imageOf } from '../../../bench/libvirt/cluster/domains.ts';
import { type LibvirtCluster, withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { type Ledger, ledgerOf } from '../../../bench/libvirt/cluster/virt-install.ts';
import { runScript } from '../../../src/lab/linux-guest.ts';
import { until } from '../../util/until.ts';

const SLOW = { withinMs: 300_000, everyMs: 50 };
/** Ten seconds of the guest's writes, any of which would notice another writer. */
const CHECKED_WRITES = 60;
const SYSFS = '/sys/class/watchdog/watchdog0';
/** Begins each script that would harm this machine if it ran in a container. */
const ONLY_EMULATED = 'test "$(systemd-detect-virt)" = qemu';
/** Depends on the target as a suspend does, but suspends nothing. */
const PREPARE_SLEEP =
  'systemd-run --wait -p Requires=sleep.target -p After=sleep.target true || true';

const planOf = (name: string) => ({ name, disk: { on: 'shared' } }) as const;
const ledger = (vm: string): Ledger => ledgerOf(readFileSync(imageOf(planOf(vm))).subarray(512));

const isDisarmed = async (lab: LibvirtCluster): Promise<boolean> =>
  (await lab.host('a').run('cat', `${SYSFS}/state`)) === 'inactive';

async function writes(vm: string, count: number): Promise<void> {
  const wanted = ledger(vm).writes + count;
  await until(() => ledger(vm).writes >= wanted, `${vm} writes`);
}

/** On `b`, because everything is slow on `a`. */
async function define(lab: LibvirtCluster, names: readonly string[]): Promise<void> {
  for (const name of names) {
    const image = imageOf(planOf(name));
    await runScript('guests/counter.mjs', image, 'ledger', 'SHUTDOWN_SEC=1');
    truncateSync(image, 2 ** 20);
    const disk = `<disk type='file'><driver cache='writeback'/><source file='${image}'/><target dev='hda'/></disk>`;
    const devices = `<controller type='usb' model='none'/><memballoon model='none'/>${disk}`;
    const xml = `<domain type='qemu'><name>${name}</name><memory unit='MiB'>16</memory><os><type machine='pc'>hvm</type></os><features><acpi/></features><devices>${devices}</devices></domain>`;
    await lab.host('b').sh(`echo "${xml}" | virsh -q define /dev/stdin`);
  }
  await lab.dwcp('b', 'vm', 'adopt', '--libvirt', '--all', '--shared-disk', lab.shared);
}

async function startProtected(lab: LibvirtCluster, vm: string): Promise<void> {
  if (!lab.host('a').isOn) await lab.powerOn('a');
  // libvirt probes QEMU again under a new kernel, for longer than a start may take.
  await lab.host('a').virsh('domcapabilities');
  // An emulated host can need longer for a start than its peer waits, and still carries it out.
  await lab
    .dwcp('b', 'vm', 'start', vm, '--on', 'a')
    .catch(({ message }) => assert.match(message, /"a" does not answer/));
  const runsOnA = async () =>
    RegExp(`^${vm} +running +a `, 'm').test(await lab.dwcp('b', 'vm', 'list', '--all'));
  await until(runsOnA, `${vm} runs on a`, { ...SLOW, everyMs: 2000, seen: () => lab.journals() });
  await writes(vm, 2);
  assert.match(await lab.dwcp('b', 'vm', 'protect', vm), /^\w+ is protected on a/);
}

/** Causes the fault, and reads from the disk that the old copy wrote nothing after the takeover. */
async function failsOver(t: TestContext, lab: LibvirtCluster, vm: string, fault: () => unknown) {
  const isOwnedByA = async () =>
    (await lab.client('b').status()).owners.some((each) => each.vm === vm && each.owner === 'a');
  // A reset ends the emulator at once, but `isOn` may lag by many seconds.
  const [emulator] = lab.host('a').pids(/^\S*qemu-system.* -device i6300esb /);
  assert.ok(emulator);
  await writes(vm, 2);
  const startMs = performance.now();
  const seconds = () => Math.round((performance.now() - startMs) / 1000);
  await fault();
  let [before, lastWriteSec, resetSec] = [ledger(vm), 0, 0];
  const isTakenOver = async (): Promise<boolean> => {
    // Read first, so that `before` is older than the takeover.
    const now = ledger(vm);
    if (!(await isOwnedByA())) return true;
    if (now.writes !== before.writes) lastWriteSec = seconds();
    if (!existsSync(`/proc/${emulator}`)) resetSec ||= seconds();
    before = now;
    return false;
  };
  await until(isTakenOver, `${vm} is taken over`, { ...SLOW, seen: () => lab.journals() });
  const reset = resetSec > 0 ? `reset at ${resetSec} s` : 'no reset';
  t.diagnostic(`last write at ${lastWriteSec} s, ${reset}, takeover at ${seconds()} s`);
  const hasBootedAgain = (): boolean => {
    const now = ledger(vm);
    if (now.boots === before.boots) assert.deepEqual(now, before);
    return now.boots > before.boots;
  };
  await until(hasBootedAgain, `${vm} boots again`, { ...SLOW, seen: () => lab.journals() });
  await hasOneWriter(vm);
  if (resetSec > 0) await lab.powerOff('a');
  return { wasReset: resetSec > 0 };
}

async function hasOneWriter(vm: string): Promise<void> {
  await writes(vm, CHECKED_WRITES);
  const { boots, mismatches } = ledger(vm);
  assert.deepEqual({ boots, mismatches }, { boots: 2, mismatches: 0 });
}

const CHECKS: Readonly<Record<string, (t: TestContext, lab: LibvirtCluster) => Promise<void>>> = {
  async 'with a VM, the guard forbids a suspend, and keeps its watchdog across a kill, stop or restart'(
    _,
    lab,
  ) {
    const a = lab.host('a');
    assert.ok(await isDisarmed(lab));
    await a.sh(PREPARE_SLEEP);
    await startProtected(lab, 'kept');
    await a.sh(PREPARE_SLEEP);
    assert.match(await a.journal('-u', 'sleep.target'), /Reached target.*Assertion failed/s);
    const guardPid = () => a.sh('systemctl show --value -p MainPID dwcp-guard');
    for (const verb of ['kill -s KILL', 'stop', 'restart']) {
      const before = await guardPid();
      await a.sh(`systemctl ${verb} dwcp-guard`);
      await until(async () => !['0', before].includes(await guardPid()), `a guard after ${verb}`);
    }
    await writes('kept', 2);
    assert.equal(ledger('kept').boots, 1);
    assert.equal(
      await a.sh(`cd ${SYSFS}; echo $(cat identity state timeout)`),
      'i6300ESB timer active 10',
    );
    assert.equal(
      await a.sh('cd /sys/class/watchdog/watchdog1; echo $(cat identity state timeout)'),
      'Software Watchdog active 10',
    );
    const pid = await guardPid();
    assert.match(
      await a.sh(`chrt -p ${pid}; grep VmLck /proc/${pid}/status; cat /proc/${pid}/oom_score_adj`),
      /SCHED_RR.*VmLck:\s+[1-9].*-1000/s,
    );
    await lab.dwcp('b', 'vm', 'stop', 'kept');
    await until(() => isDisarmed(lab), 'the watchdog stops', { everyMs: 1000 });
  },

  async 'under a stopped agent, the guard freezes the protected VM, kills it for its locks, and spares the host'(
    t,
    lab,
  ) {
    const a = lab.host('a');
    await startProtected(lab, 'stopped');
    const signal = (name: string) => a.sh(`systemctl kill --kill-whom=main -s ${name} dwcp`);
    assert.deepEqual(await failsOver(t, lab, 'stopped', () => signal('STOP')), { wasReset: false });
    assert.match(
      await a.journal('-u', 'dwcp-guard'),
      /freezing VM "stopped".*flushed.*killing VM "stopped".*disarmed/s,
    );
    await signal('CONT');
    await lab.settled();
  },

  async 'a host that is cut off, but reaches its storage, pauses the VM and later ends it'(t, lab) {
    const a = lab.host('a');
    await startProtected(lab, 'cut');
    const drop = (hook: string, port: string) =>
      `chain ${hook} { type filter hook ${hook} priority 0; ${port} br0 drop; };`;
    const table = `table ip cut { ${drop('input', 'iifname')} ${drop('output', 'oifname')} }`;
    assert.deepEqual(await failsOver(t, lab, 'cut', () => a.run('nft', table)), {
      wasReset: false,
    });
    const state = () => a.sh('ps -o state= -p "$(pgrep -f "[g]uest=cut,")" 2>/dev/null || true');
    assert.equal(await state(), 'T');
    await a.run('nft', 'delete table ip cut');
    await until(async () => (await state()) === '', 'the old copy ends', { everyMs: 1000 });
    await hasOneWriter('cut');
    assert.ok(await isDisarmed(lab));
    await lab.settled();
  },

  async 'beside another watchdog daemon the guard loads softdog, and it flushes a block device'(
    _,
    lab,
  ) {
    const output = await lab.host('a').sh(`${ONLY_EMULATED}
      while printf V; do sleep 1; done > /dev/watchdog0 & daemon=$!
      truncate -s 1M /root/volume
      device=$(losetup --find --show /root/volume)
      # The last close of a block device would flush it.
      exec 4< $device
      { printf cached; exec sleep 600; } > $device & vm=$!
      watch() { printf "watch test\\0$1end\\0" | socat -t9 - UNIX:/run/dwcp-guard/socket; }
      entry="vm $vm $(cut -d' ' -f22 /proc/$vm/stat)"
      until grep -qx active ${SYSFS}/state; do sleep 1; done
      watch "$entry 999999999999 0 test\\0"
      echo "before: $(head -c6 /root/volume | tr -d '\\0')."
      watch "$entry 0 0 test\\0" > /dev/null
      watch '' > /dev/null
      until grep -qx inactive /sys/class/watchdog/watchdog1/state; do sleep 1; done
      echo "after: $(head -c6 /root/volume)."
      kill $daemon`);
    assert.match(output, /^watchdog software 20000.*before: \.\nafter: cached\.$/s);
  },

  async 'a guard that stays dead resets the host'(t, lab) {
    await startProtected(lab, 'unguarded');
    const kill = 'systemctl mask --runtime dwcp-guard; kill -KILL "$(pidof dwcp-guard)"';
    const outcome = await failsOver(t, lab, 'unguarded', () => lab.host('a').sh(kill));
    assert.deepEqual(outcome, { wasReset: true });
  },

  async 'a hung kernel is reset'(t, lab) {
    await startProtected(lab, 'hung');
    const hang = `${ONLY_EMULATED}; sysctl kernel.panic=0
      systemd-run --on-active=1 --timer-property=AccuracySec=1ms sh -c 'echo c > /proc/sysrq-trigger'`;
    const outcome = await failsOver(t, lab, 'hung', () => lab.host('a').sh(hang));
    assert.deepEqual(outcome, { wasReset: true });
    assert.match(readFileSync(lab.host('a').file('/var/log/console'), 'latin1'), /Kernel panic/);
  },
};

test('protected VMs fail over from a host with a watchdog', (t) =>
  withLibvirtCluster({ emulated: ['a'] }, async (lab) => {
    await define(lab, ['kept', 'stopped', 'cut', 'unguarded', 'hung']);
    for (const [name, check] of Object.entries(CHECKS)) {
      let hasFailed = false;
      await t.test(name, async (t) => {
        hasFailed = true;
        await check(t, lab);
        hasFailed = false;
      });
      // A failed check may leave its fault in place.
      if (hasFailed) return t.diagnostic(await lab.journals().catch(String));
    }
  }));
