/** libvirt lists a domain as running until it has cleaned up after its QEMU. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  HostLibvirt,
  type LocalLibvirtDependencies,
} from '../../src/hypervisors/libvirt/local-libvirt.ts';
import { systemClock } from '../../src/system/clock.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';

function attachDuringCleanup(qemu: { pid: number } | null) {
  type Done = Completion<unknown>;
  const states = ['running', 'running', 'running', 'off'];
  const connection = {
    lookup: (name: string, done: Done) => done(succeeded({ name })),
    state: (_domain: unknown, done: Done) => done(succeeded({ state: states.shift() })),
    close: () => {},
  };
  const libvirt = new HostLibvirt({
    clock: systemClock(),
    daemon: { connect: (done: Done) => done(succeeded(connection)) },
    findQemu: () => qemu,
    attach: (_name: string, _disks: unknown, done: Done) =>
      done(failed(new DwcpError('ERR_DWCP_GUEST_UNKNOWN', 'cannot attach'))),
  } as unknown as LocalLibvirtDependencies);
  return toPromise((done) => libvirt.attach('web', [], done));
}

test('attaching to a domain whose QEMU has exited waits until libvirt lists it as shut off', () =>
  assert.rejects(attachDuringCleanup(null), { code: 'ERR_DWCP_GUEST_FAILED' }));

test('a domain that has a QEMU and cannot be attached counts as possibly running', () =>
  assert.rejects(attachDuringCleanup({ pid: 7 }), { code: 'ERR_DWCP_OUTCOME_UNKNOWN' }));
