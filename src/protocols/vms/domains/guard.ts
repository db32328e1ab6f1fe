/**
 * Every host's part in an adoption: from now on, its libvirt asks before it starts the domain. The
 * host will drop its own definition, so it refuses if that copy may be the one to keep.
 */
import type { LocalDomain } from '../../../ports/domains.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { definitionChecksum } from '../../libvirt/definition.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
  type VmInput,
  type VmRequest,
} from '../procedure.ts';

type GuardRequest = Extract<VmRequest, { readonly type: 'guard' }>;
type Phase = 'checking' | 'guarding' | 'reading';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['checking', 'guarding'],
  checking: ['guarding', 'ended'],
  guarding: ['reading', 'ended'],
  reading: ['ended'],
  ended: [],
};

export class GuardDomain extends Procedure<Phase, void> {
  readonly #request: GuardRequest;

  constructor(request: GuardRequest, knowledge: HostKnowledge) {
    super(request.vm, knowledge, TRANSITIONS);
    this.#request = request;
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<void> {
    const { uuid, adopter } = this.#request;
    const guard = { type: 'guardDomain', uuid, adopter } as const;
    if (adopter === this.knowledge.self)
      return phase === 'new' ? this.enter('guarding', guard) : this.succeed();
    // It also looks before it guards, so that a refused adoption leaves its copy free to start.
    if (phase === 'new') return this.enter('checking', { type: 'readDomain' });
    if (phase === 'guarding') return this.enter('reading', { type: 'readDomain' });
    assert(input.type === 'domainRead', 'a read is answered with the domain');
    const refusal = input.domain && this.#refusalFor(input.domain);
    if (refusal) return this.fail(refusal);
    return phase === 'checking' ? this.enter('guarding', guard) : this.succeed();
  }

  #refusalFor(local: LocalDomain): DwcpError | null {
    const { vm, uuid, copy } = this.#request;
    const { self } = this.knowledge;
    if (local.isActive) return runningCopyError(vm, self);
    if (local.uuid !== uuid) return null;
    if (local.isSaved) return savedMemoryError(vm, self);
    if (copy === undefined) return null;
    if (copy.checksum !== definitionChecksum(local.xml))
      return rivalCopyError(vm, `"${vm}" has a different definition there`);
    return copy.mayHaveStaleFiles
      ? rivalCopyError(vm, `"${vm}" is defined there too, and has local disks or firmware`)
      : null;
  }
}

function runningCopyError(vm: string, host: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', `a domain named "${vm}" runs on "${host}"`, {
    hint: 'Adopt it there. If it runs on both hosts, shut one down or rename it.',
  });
}

function savedMemoryError(vm: string, host: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" has saved memory on "${host}"`, {
    hint: `Adopt it there. If that memory is out of date, run there: ${shell`virsh managedsave-remove ${vm}`}`,
  });
}

function rivalCopyError(vm: string, what: string): DwcpError {
  const adopt = shell`dwcp vm adopt --libvirt ${vm} --disks-are-current`;
  return new DwcpError(
    'ERR_DWCP_GUEST_STATE',
    `${what}, so dwcp cannot tell which copy is current`,
    {
      hint: `On the host where it last ran, repeat the adoption as: ${adopt}`,
    },
  );
}
