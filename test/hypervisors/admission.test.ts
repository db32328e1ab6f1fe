/** The admission check on real files, ports and QEMU, and errors that must not end an agent. */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { checkBoot } from '../../src/hypervisors/qemu/startup/boot-check.ts';
import { awaitDecision, realImageStore } from '../../src/hypervisors/vmm/disks/real-images.ts';
import { requireHostNeedsMet } from '../../src/hypervisors/vmm/host/needs.ts';
import type { TargetImage } from '../../src/ports/vmm/disk-images.ts';
import { checkUnmetNeeds } from '../../src/protocols/vmm/admission.ts';
import { checkTargetIntact, describeOpenedTarget } from '../../src/protocols/vmm/disks/intact.ts';
import { systemClock } from '../../src/system/clock.ts';
import { toPromise } from '../../src/util/promised.ts';
import { call, runSteps, type Steps, sleep } from '../../src/util/steps.ts';
import { testQemu } from '../disks/images.ts';

const dataDir = fs.mkdtempSync(join(tmpdir(), 'dwcp-admission-'));
const [file, absent] = [join(dataDir, 'disk'), join(dataDir, 'absent')];
after(() => fs.rmSync(dataDir, { recursive: true, force: true }));

test('a host refuses to boot a VM whose file, bridge, user or CPU feature it lacks, and names what is missing', async () => {
  const check = (args: string) => checkBoot({ dataDir, qemu: testQemu() }, 'vm', args.split(' '));
  fs.writeFileSync(file, 'data');
  await check(`-drive file=${file},format=raw -cpu qemu64,+avx512f`);
  for (const [args, message] of [
    [`-cdrom ${absent}`, /the disc \S+absent is missing/],
    [
      `-blockdev {"driver":"raw","file":{"driver":"file","filename":"${absent}"}}`,
      /the disk \S+absent/,
    ],
    [`-object secret,id=s,file=${absent}`, /the file \S+absent/],
    [`-chardev socket,id=c,path=${absent}`, /absent, which this host lacks/],
    ['-netdev bridge,id=n,br=br-absent', /br-absent/],
    ['-runas dwcp-absent', /no such user/],
    ['-accel tcg -cpu qemu64,+avx512f,enforce', /CPU is not available.*avx512f/s],
  ] as const)
    await assert.rejects(check(args), message, args);
});

test('the hint for a missing CD image suggests copying it for a migration, and ejecting it for a start', async () => {
  const needs = [{ kind: 'file', use: 'disc', path: absent }] as const;
  await assert.rejects(requireHostNeedsMet(needs, 'check'), { hint: /--disks auto/ });
  await assert.rejects(requireHostNeedsMet(needs, 'start'), { hint: /eject it\.$/ });
});

test('the destination image of a disk copy may grow, but its removal, replacement or truncation is an error', async () => {
  const replace = (): void => {
    fs.copyFileSync(file, absent);
    fs.renameSync(absent, file);
  };
  for (const damage of [fs.rmSync, fs.truncateSync, replace]) {
    fs.writeFileSync(file, 'data');
    const [target, store] = [
      { file, disk: { name: 'vda' } } as TargetImage,
      realImageStore(absent),
    ];
    const opened = await awaitDecision(store, ({ files }) => describeOpenedTarget(target, files));
    const check = () =>
      awaitDecision(store, ({ files }) => checkTargetIntact(target, opened, files));
    fs.appendFileSync(file, 'more');
    await check();
    damage(file);
    await assert.rejects(check, /copy of disk "vda", was (removed|truncated)/);
  }
});

test('an exception in a later step of an asynchronous operation fails that operation, not the process', async () => {
  const clock = systemClock();
  function* steps(): Steps<void> {
    yield* sleep(clock, 0);
    yield* call(() => fs.statSync(absent));
  }
  await assert.rejects(
    toPromise((done) => runSteps(clock, steps(), done)),
    { code: 'ERR_DWCP_GUEST_FAILED' },
  );
});

test('a missing volume that a hook may still activate is a warning when a migration starts, but an error at cutover', () => {
  const need = { kind: 'file', use: 'disk', path: absent } as const;
  const unmet = [{ need, problem: 'it is missing', hint: '', isUncertain: true }];
  assert.match(String(checkUnmetNeeds(unmet, 'migration')), /it is missing/);
  assert.throws(() => checkUnmetNeeds(unmet, 'cutover'), /it is missing/);
});
