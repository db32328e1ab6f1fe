/** The cluster's settings, as one document each in the replicated log, and this host's overrides. */
import { z } from 'zod';
import type { Setting, Settings, SettingValue } from '../../ports/settings.ts';
import { FORMAT_6 } from '../../protocols/ownership/formats.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import {
  DEFAULT_SETTINGS,
  implausibilityOf,
  SETTING_KEYS,
  SETTINGS,
  type SettingKey,
  type SettingValues,
  shortestLeaseMs,
  validSettings,
} from '../../protocols/settings/table.ts';
import { protectionSettingRefusal } from '../../protocols/vms/protection/new-vms.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { validateInput } from '../../util/input/validate.ts';
import type { PendingCalls } from '../../util/pending-calls.ts';
import { shell } from '../../util/shell.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import { type DocumentKind, Shelf, type ShelfDependencies } from '../consensus/shelf.ts';
import type { NodeView } from '../view/view.ts';
import { validateSettingKey } from './keys.ts';

/** A document is named by its key, so those of a later release stay untouched. */
export const SETTING_DOCUMENT_KIND: DocumentKind<SettingValue> = {
  prefix: 'setting/',
  schema: z.union([z.string(), z.number(), z.boolean()]),
  eventOf: (key, before, after) => ({
    kind: 'setting',
    detail: `${key}: ${before ?? 'default'} -> ${after ?? 'default'}`,
  }),
};

interface SettingsDependencies extends ShelfDependencies {
  readonly applied: Pick<AppliedLog, 'machine' | 'hasCaughtUp' | 'stateAtLogEnd'>;
  readonly view: Pick<NodeView, 'hostRecordOf'>;
  readonly electionMs: number;
}

interface ResolvedSettings {
  /** The valid values in the log. */
  readonly stored: Partial<SettingValues>;
  readonly effective: SettingValues;
}

export class ClusterSettings {
  readonly #dependencies: SettingsDependencies;
  readonly #shelf: Shelf<SettingValue>;
  readonly #overrides: Partial<SettingValues>;
  readonly #resolvedByDocuments = new WeakMap<object, ResolvedSettings>();

  constructor(dependencies: SettingsDependencies, overrides: Partial<SettingValues>) {
    this.#dependencies = dependencies;
    this.#shelf = new Shelf(dependencies, SETTING_DOCUMENT_KIND);
    this.#overrides = overrides;
  }

  /** The values in effect on this host. It is the same object until one of them changes. */
  get effective(): SettingValues {
    return this.#resolve().effective;
  }

  /**
   * For what must work without a quorum. An agent that started without one has not applied the end
   * of its log, so this reads it, which is expensive.
   */
  lastKnown(): Pick<ClusterSettings, 'effective' | 'list'> {
    const { applied } = this.#dependencies;
    if (applied.hasCaughtUp) return this;
    const machine = applied.stateAtLogEnd();
    const atLogEnd = { machine, hasCaughtUp: true, stateAtLogEnd: () => machine };
    return new ClusterSettings({ ...this.#dependencies, applied: atLogEnd }, this.#overrides);
  }

  list(): readonly Setting[] {
    const { self, applied, view } = this.#dependencies;
    const { stored, effective } = this.#resolve();
    const overridesByHost = new Map(
      applied.machine.hosts
        .list()
        .map(({ host }) => [host, view.hostRecordOf(host)?.settingOverrides]),
    );
    const overridesOf = (key: SettingKey) =>
      [...overridesByHost].flatMap(([host, texts]) => {
        const text = host === self ? undefined : texts?.[key];
        const parsed = text === undefined ? null : SETTINGS[key].schema.safeParse(text);
        return parsed?.success ? [[host, parsed.data]] : [];
      });
    return SETTING_KEYS.map((key) => {
      const own = this.#overrides[key];
      const clusterSource = key in stored ? 'cluster' : 'default';
      return {
        key,
        value: effective[key],
        source: own === undefined ? clusterSource : 'host',
        clusterValue: stored[key] ?? DEFAULT_SETTINGS[key],
        overrides: {
          ...(own !== undefined && { [self]: own }),
          ...Object.fromEntries(overridesOf(key)),
        },
      };
    });
  }

  /** A key that this release does not know may be a later one's, so it gets no warning. */
  warnings(): readonly string[] {
    const { stored } = this.#resolve();
    return SETTING_KEYS.filter((key) => this.#shelf.document(key)).flatMap((key) => {
      const value = stored[key];
      const problem =
        value === undefined
          ? `the cluster's value of ${key} is not valid, so the default applies`
          : implausibilityOf(key, value);
      return problem ? `${problem}; set it again, or run: ${shell`dwcp config unset ${key}`}` : [];
    });
  }

  /** `value` must be valid. */
  set(key: SettingKey, value: SettingValue | null, done: Completion<void>): void {
    const { electionMs } = this.#dependencies;
    if (key === 'failover.leaseMs' && value !== null && Number(value) < shortestLeaseMs(electionMs))
      return done(failed(leaseTooShortError(electionMs)));
    const nextValue = () => {
      if (value === null) return succeeded(null);
      const { machine } = this.#dependencies.applied;
      const refusalOf = key === 'failover.protect' ? protectionSettingRefusal : olderHostsRefusal;
      const refusal = refusalOf(machine);
      return refusal === null ? succeeded(value) : failed(refusal);
    };
    this.#shelf.change(key, nextValue, done);
  }

  createFacade(calls: PendingCalls): Settings {
    return {
      list: () => this.list(),
      set: (name, value) =>
        calls.begin((done) => {
          const key = validateSettingKey(name);
          this.set(key, value === null ? null : validateSetting(key, value), done);
        }),
    };
  }

  #resolve(): ResolvedSettings {
    const documents = this.#shelf.all();
    const known = this.#resolvedByDocuments.get(documents);
    if (known !== undefined) return known;
    const stored = validSettings((key) => documents.get(key));
    const effective = { ...DEFAULT_SETTINGS, ...stored, ...this.#overrides };
    // The election timeout is in each host's file, and may have been raised since the lease was set.
    const shortestMs = shortestLeaseMs(this.#dependencies.electionMs);
    effective['failover.leaseMs'] = Math.max(effective['failover.leaseMs'], shortestMs);
    const resolved = { stored, effective };
    this.#resolvedByDocuments.set(documents, resolved);
    return resolved;
  }
}

/** Checks a value that an operator or a program wants to set, and returns it in the setting's unit. */
export function validateSetting(key: SettingKey, submitted: unknown): SettingValue {
  const value = validateInput<SettingValue>(SETTINGS[key].schema, key, submitted);
  const problem = implausibilityOf(key, value);
  if (problem === null) return value;
  throw new DwcpError('ERR_DWCP_USAGE', problem, {
    hint: 'Write the value with its unit, as in 300s or 100MiB/s. A bare number means milliseconds, or bytes per second.',
  });
}

/** The settings that the options of `startNode` override. */
export function overridesIn(options: object): Partial<SettingValues> {
  return validSettings((key) =>
    SETTINGS[key].hostOption?.split('.').reduce((parent, name) => Object(parent)[name], options),
  );
}

/** From format 6 on, no host that would ignore the settings can start. */
export function olderHostsRefusal({ format, upgrade }: OwnershipMachine): DwcpError | null {
  const hosts = format.number < FORMAT_6.number ? upgrade.hostsWithout(FORMAT_6) : [];
  if (hosts.length === 0) return null;
  const what = `cannot store settings yet: dwcp 0.3.0 would ignore them, and no later release has run on ${hosts.join(', ')}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: "Upgrade and start the agents there, or remove a dead host with: dwcp group remove. Until then, use each host's configuration file.",
  });
}

function leaseTooShortError(electionMs: number): DwcpError {
  const what = `failover.leaseMs must be at least ${shortestLeaseMs(electionMs)}: with an election timeout of ${electionMs} ms, one election would pause every protected VM`;
  return new DwcpError('ERR_DWCP_USAGE', what, {
    hint: "Choose a longer lease, or first lower group.electionMs in every host's configuration file.",
  });
}
