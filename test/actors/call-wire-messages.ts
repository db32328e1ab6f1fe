/** Random requests and answers of every call between hosts. */

import type { CallRequest } from '../../src/actors/call-wire.ts';
import { VERDICTS } from '../../src/protocols/volumes/identity.ts';
import { fc } from '../util/fast-check.ts';

const optional = <T>(value: fc.Arbitrary<T>) => fc.option(value, { nil: undefined, freq: 2 });
const few = <T>(value: fc.Arbitrary<T>) => fc.array(value, { maxLength: 3 });

const flag = fc.boolean();
const count = fc.oneof(fc.constant(0), fc.maxSafeNat());
const text = fc.string({ unit: 'binary' });
const name = fc.stringMatching(/^[a-z][a-z0-9]{0,8}$/);
const file = text.map((rest) => `/${rest}`);
const bytes = fc.uint8Array();
const positions = few(fc.nat(255));

const identity = fc.record({
  isDevice: flag,
  issued: few(text),
  inode: fc.option(fc.record({ number: text, bornNs: fc.option(text) })),
  probe: fc.option(text),
});
const writtenVolumes = few(
  fc.record({
    location: file,
    servers: few(name),
    isShared: flag,
    isShareable: flag,
    realPath: optional(file),
    identity: optional(identity),
  }),
);
const offsets = few(fc.nat().map((block) => block * 4096));
const blocks = optional(fc.record({ file, offsets, digests: few(text) }));
const query = fc.record({ file, identity, digests: few(text), blocks, isProven: flag });
const target = fc.record({ file, identity, machine: text, localId: text });
const leftovers = few(
  fc.record({ vm: name, file, kind: fc.constant('disk'), sizeBytes: count, keptBecause: text }),
);
const namedVm = fc.record({ vm: name });
const boot = fc.record({ vm: name, stateIsLost: flag, isRepeated: flag });
const copy = optional(fc.record({ checksum: count, mayHaveStaleFiles: flag }));

export const REQUESTS: Record<CallRequest['type'], fc.Arbitrary<object>> = {
  start: boot,
  admit: boot,
  resume: fc.record({ vm: name, epoch: count }),
  restart: namedVm,
  stop: fc.record({ vm: name, force: flag, epoch: optional(count) }),
  alreadyOff: fc.record({ vm: name, epoch: optional(count) }),
  giveUp: namedVm,
  inherit: namedVm,
  fence: namedVm,
  vouch: fc.record({ vm: name, heir: name }),
  dropCopies: namedVm,
  guard: fc.record({ vm: name, uuid: fc.uuid(), adopter: name, copy }),
  follow: namedVm,
  findWriters: fc.record({ vm: name, starter: name, disks: writtenVolumes }),
  admin: fc.record({ method: name, message: bytes, operator: name }),
  compareVolumes: fc.record({ volumes: few(query) }),
  identifyTarget: fc.record({ file }),
  findTargetUser: fc.record({ target, except: text }),
  compareFile: fc.record({ file, samples: name, stamp: fc.option(name), digest: fc.option(name) }),
  readNvram: fc.record({ vm: name, file }),
  listLeftovers: fc.record({ vm: name, onlyDeleted: flag }),
  deleteLeftovers: namedVm,
};

export const ANSWERS: Partial<Record<CallRequest['type'], fc.Arbitrary<unknown>>> = {
  admit: flag,
  fence: fc.record({ owner: name, epoch: count, bootCount: optional(count) }),
  findWriters: few(
    fc.record({
      vm: optional(text),
      domain: optional(fc.record({ name: text, uuid: text })),
      pid: optional(count),
      startTicks: optional(count),
      program: optional(text),
      volumes: writtenVolumes,
      isUncertain: flag,
    }),
  ),
  admin: bytes,
  compareVolumes: few(
    fc.record({
      verdict: fc.constantFrom(...VERDICTS),
      differing: positions,
      differingBlocks: optional(fc.record({ positions })),
      machine: text,
    }),
  ),
  identifyTarget: fc.option(target),
  findTargetUser: fc.option(fc.record({ vm: name, file, isUnreadable: flag })),
  compareFile: flag,
  readNvram: bytes,
  listLeftovers: leftovers,
  deleteLeftovers: leftovers,
};
