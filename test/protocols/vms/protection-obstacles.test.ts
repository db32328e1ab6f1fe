import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hostBoundStateOf } from '../../../src/actors/vms/host-bound-state.ts';
import type { StoredSpec } from '../../../src/ports/vms.ts';
import { FORMAT_5, LATEST_FORMAT } from '../../../src/protocols/ownership/formats.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import type { VmInput } from '../../../src/protocols/vms/procedure.ts';
import { protectionObstacle } from '../../../src/protocols/vms/protection/obstacles.ts';
import { SetProtection } from '../../../src/protocols/vms/protection/protect.ts';
import { DwcpError, type ErrorCode } from '../../../src/util/errors.ts';
import { BEGIN, DONE, Scene, steps } from './scene.ts';

function logOf({ engine = 'raft', voters = 3, format = LATEST_FORMAT } = {}) {
  return {
    eraVoting: { era: { engine } },
    hosts: { voters: () => Array(voters) },
    format,
  } as unknown as OwnershipMachine;
}

function reasonFor(spec: StoredSpec): string {
  const images =
    spec.kind === 'qemu' && spec.localDisks.length > 0 ? { host: 'a', epoch: 0 } : null;
  const facts = { self: 'a', machine: new OwnershipMachine(), lastImageEpoch: () => 0 };
  const state = hostBoundStateOf('v', { spec, images }, facts);
  return protectionObstacle('v', state, logOf())?.reason ?? 'none';
}

const disk = (file: string, device = 'disk', source = ''): string =>
  `<disk device='${device}'><source file='${file}' ${source}/>${device === 'cdrom' ? '<readonly/>' : ''}</disk>`;

function domain(devices: string, { os = '', isSaved = false, shared = '/nfs' } = {}): string {
  const xml = `<domain><name>v</name>${os}<devices>${devices}</devices></domain>`;
  const place = { uuid: 'u', host: 'a', epoch: 0 };
  return reasonFor({ kind: 'libvirt', xml, sharedDisks: [shared], isSaved, ...place });
}

function qemu(args: string, localDisks: readonly string[] = []): string {
  const all = `-drive file=/nfs/v.img ${args}`.trim().split(' ');
  return reasonFor({ kind: 'qemu', args: all, sharedDisks: ['/nfs/v.img'], localDisks });
}

test('PBFT, two voters and an older format stand in the way of protection', () => {
  const reasonIn = (log: OwnershipMachine): string =>
    protectionObstacle('v', { isDomain: false }, log)?.reason ?? 'none';
  assert.equal(reasonIn(logOf()), 'none');
  assert.match(reasonIn(logOf({ engine: 'pbft' })), /PBFT/);
  assert.match(reasonIn(logOf({ voters: 2 })), /fewer than three voters/);
  assert.match(reasonIn(logOf({ format: FORMAT_5 })), /data format 5/);
});

test('whatever only one host has of a domain is named', () => {
  const [shared, os] = [disk('/nfs/v.img'), "<os firmware='efi'/>"];
  assert.equal(domain(`${shared}<disk device='cdrom'/>`), 'none');
  assert.match(domain(disk('/var/v.img')), /disk \/var\/v.img is local/);
  assert.match(domain(shared + disk('/var/a.iso', 'cdrom')), /disc \/var\/a.iso is local/);
  assert.equal(domain(shared + disk('/var/a.iso', 'cdrom', "startupPolicy='optional'")), 'none');
  assert.equal(domain(shared + disk('/nfs/a.iso', 'cdrom'), { shared: '/nfs/v.img' }), 'none');
  assert.match(domain(`${shared}<tpm><backend type='emulator'/></tpm>`, { os }), /TPM state/);
  assert.match(domain(shared, { isSaved: true }), /memory is saved/);
  assert.match(domain(shared, { os }), /until dwcp next starts or migrates it/);
  assert.match(domain(disk('/dev/vg/v'), { os, shared: '/dev/vg' }), /none of its disks/);
});

test('whatever only one host has of a plain QEMU is named', () => {
  assert.equal(qemu('-cdrom /nfs/a.iso'), 'none');
  assert.match(qemu('-cdrom /var/a.iso'), /disc \/var\/a.iso is local/);
  assert.match(qemu('-drive file=/var/b.img', ['/var/b.img']), /disk \/var\/b.img is local/);
  const tpm = '-chardev socket,id=t,path=/var/tpm/socket -tpmdev emulator,id=tpm0,chardev=t';
  assert.match(qemu(tpm, ['/var/tpm']), /TPM state \/var\/tpm is local/);
});

test('a VM is protected only if another host could start it', () => {
  const scene = new Scene();
  const spec = { kind: 'memory', memoryBytes: 1, dirtyBytesPerSec: 0 } as const;
  const protect = () => new SetProtection('v', true, { ...scene.known, specOf: () => spec });
  const outcomeAfter = (answer: VmInput) => steps(protect(), BEGIN, DONE, answer).slice(1);
  const refused = (code: ErrorCode): VmInput => ({
    type: 'refused',
    error: new DwcpError(code, ''),
  });
  assert.deepEqual(outcomeAfter(refused('ERR_DWCP_NOT_MOUNTED')), [
    'rehearse',
    'ERR_DWCP_NOT_MOUNTED',
  ]);
  assert.deepEqual(outcomeAfter(refused('ERR_DWCP_PLACEMENT')), ['rehearse', 'putProtection']);
  assert.deepEqual(outcomeAfter(DONE), ['rehearse', 'putProtection']);
});
