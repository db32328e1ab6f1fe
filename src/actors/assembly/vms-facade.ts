/** The commands on defined VMs as promises, for embedders and the agent's admin service. */
import type { Domains } from '../../ports/domains.ts';
import type {
  DefinedVm,
  DefineOptions,
  StopOptions,
  VmPlace,
  VmSpec,
  Vms,
} from '../../ports/vms.ts';
import type { PendingCalls } from '../../util/pending-calls.ts';
import { toPromise } from '../../util/promised.ts';
import type { NodeCommands } from './commands.ts';

export function domainsFacade(commands: NodeCommands, calls: PendingCalls): Domains {
  return {
    local: (which = 'all') => calls.begin((done) => commands.listLocalDomainNames(which, done)),
    list: () => toPromise((done) => commands.domains(done)),
    summaries: () => toPromise((done) => commands.domainSummaries(done)),
    objectionTo: (vm) => commands.domainAllowListError(vm),
  };
}

export class VmsFacade implements Vms {
  readonly #commands: NodeCommands;
  readonly #calls: PendingCalls;

  constructor(commands: NodeCommands, calls: PendingCalls) {
    this.#commands = commands;
    this.#calls = calls;
  }

  define(vm: string, spec: VmSpec | null, options: DefineOptions = {}): Promise<void> {
    return this.#calls.begin((done) => this.#commands.define(vm, spec, done, options));
  }

  list(): Promise<readonly DefinedVm[]> {
    return toPromise((done) => this.#commands.definitions(done));
  }

  start(vm: string, options: { readonly host?: string } = {}): Promise<VmPlace> {
    return this.#calls.begin((done) => this.#commands.start(vm, options, done));
  }

  stop(vm: string, options: StopOptions = {}): Promise<VmPlace> {
    return this.#calls.begin((done) => this.#commands.stop(vm, options, done));
  }
}
