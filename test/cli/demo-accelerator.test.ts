import assert from 'node:assert/strict';
import { test } from 'node:test';
import { whyNoKvm } from '../../src/cli/demo/kvm-trial.ts';
import { chooseAccelerator, type RequestedAccelerator } from '../../src/lab/accelerator.ts';

const MACHINES = {
  hardware: { firmware: async () => null, linux: async () => null },
  paravirtual: { firmware: async () => null, linux: async () => 'it hangs' },
  none: { firmware: async () => 'no such file', linux: () => assert.fail('Linux was tried') },
};

async function chosen(machine: keyof typeof MACHINES, options: Partial<RequestedAccelerator>) {
  const whole = { accel: 'auto', prefersLinuxGuest: false, ...options } as const;
  const { accel, system, accelReason } = await chooseAccelerator(whole, MACHINES[machine]);
  return `${system} under ${accel}: ${accelReason}`;
}

test('the demo uses KVM where it works, and gives the reason when it falls back', async () => {
  for (const accel of ['auto', 'kvm'] as const) {
    assert.equal(await chosen('hardware', { accel, disk: true }), 'linux under kvm: null');
    assert.match(await chosen('paravirtual', { accel }), /^firmware under kvm: Linux .*it hangs/);
  }
  assert.match(await chosen('none', {}), /^linux under tcg: KVM is not usable .*no such file/);
  assert.equal(await chosen('hardware', { accel: 'tcg' }), 'linux under tcg: null');
});

test('--accel auto falls back to TCG if the demo needs a Linux guest and Linux does not boot under KVM', async () => {
  for (const options of [{ disk: true }, { prefersLinuxGuest: true }]) {
    assert.match(await chosen('paravirtual', options), /^linux under tcg: Linux does not boot/);
  }
});

test('--accel kvm never falls back to emulation', async () => {
  const code = 'ERR_DWCP_UNSUPPORTED';
  await assert.rejects(chosen('none', { accel: 'kvm' }), { code, hint: /--accel tcg/ });
  await assert.rejects(chosen('paravirtual', { accel: 'kvm', disk: true }), {
    code,
    hint: /--disk/,
  });
  const options = { accel: 'kvm', prefersLinuxGuest: true } as const;
  assert.match(await chosen('paravirtual', options), /^firmware under kvm/);
});

test("the KVM probe succeeds when the guest prints its first tick, and otherwise returns QEMU's error", async () => {
  const qemu = (script: string) => ({ binary: 'sh', args: ['-c', script, 'qemu'], env: {} });
  assert.equal(await whyNoKvm(qemu('echo tick 00000001; exec sleep 600')), null);
  const refusal = 'echo "qemu: warning: old" >&2; echo "Could not access KVM" >&2; exit 1';
  assert.equal(await whyNoKvm(qemu(refusal)), 'Could not access KVM');
  assert.match((await whyNoKvm({ binary: '/nowhere', args: [], env: {} })) ?? '', /ENOENT/);
});
