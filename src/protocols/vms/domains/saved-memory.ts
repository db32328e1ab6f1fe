/**
 * Refuses a start on another host while the domain's memory is saved on this one. That memory holds
 * writes that the disks lack, and the log may not have heard of it yet.
 */
import { assert } from '../../../util/assert.ts';
import { DwcpError } from '../../../util/errors.ts';
import {
  type HostKnowledge,
  Procedure,
  SINGLE_WAIT,
  type VmEffects,
  type VmInput,
} from '../procedure.ts';
import { VOLUME_IN_USE_CODE } from '../writers/verdict.ts';
import { homeHostOf } from './knowledge.ts';

export class RefuseSavedMemory extends Procedure<'waiting', void> {
  constructor(vm: string, knowledge: HostKnowledge) {
    super(vm, knowledge, SINGLE_WAIT);
  }

  protected advance(phase: 'waiting' | 'new', input: VmInput): VmEffects<void> {
    const { self, domains, log } = this.knowledge;
    const [spec, history] = [domains.get(this.vm)?.spec, log().histories.get(this.vm)];
    if (spec === undefined) return this.succeed();
    if (phase === 'new') {
      const hasOwnedSinceDefinition = history?.lastOwner === self && history.lastEpoch > spec.epoch;
      const mayHaveLastRunHere = hasOwnedSinceDefinition || homeHostOf(spec, history) === self;
      return mayHaveLastRunHere ? this.enter('waiting', { type: 'readDomain' }) : this.succeed();
    }
    assert(input.type === 'domainRead', 'a read is answered with the domain');
    if (!input.domain?.isSaved || input.domain.uuid !== spec.uuid) return this.succeed();
    const what = `"${this.vm}" has its saved memory on "${self}"`;
    return this.fail(new DwcpError(VOLUME_IN_USE_CODE, what, { hint: 'Start it there.' }));
  }
}
