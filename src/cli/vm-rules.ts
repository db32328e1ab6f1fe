/** The parsing and printing of a VM's placement rules. */
import { NO_RULES, type VmRules, type VmTie } from '../ports/placement.ts';
import { affinityRuleInCliSyntax } from '../protocols/placement/affinity.ts';
import { DwcpError } from '../util/errors.ts';

export interface RuleOptions {
  readonly clear?: true;
  readonly require?: readonly string[];
  readonly near?: readonly string[];
  readonly apart?: readonly string[];
  readonly together?: readonly string[];
  readonly spread?: readonly string[];
  readonly pinned?: boolean;
  readonly maxDowntime?: string;
  readonly priority?: VmRules['priority'];
}

/** Each given option replaces the earlier rules of its kind. */
export function applyRuleOptions(before: VmRules, options: RuleOptions): VmRules {
  const rules = options.clear === true ? NO_RULES : before;
  const { require, near, pinned, maxDowntime } = options;
  const unchangedAffinities = rules.ties.filter(({ type }) => options[type] === undefined);
  const types = ['apart', 'together', 'spread'] as const;
  const affinities = types.flatMap((type) =>
    (options[type] ?? []).map((text) => parseAffinityRule(type, text)),
  );
  return {
    requires:
      require === undefined ? rules.requires : Object.fromEntries(require.map(parseRequirement)),
    near: near === undefined ? rules.near : Object.fromEntries(near.map(parseNearRule)),
    ties: [...unchangedAffinities, ...affinities],
    isPinned: pinned ?? rules.isPinned,
    maxDowntimeMs: maxDowntime === undefined ? rules.maxDowntimeMs : parseDowntimeMs(maxDowntime),
    priority: options.priority ?? rules.priority,
  };
}

export function describeRules(rules: VmRules): string {
  const { requires, near, ties: affinities, isPinned, maxDowntimeMs, priority } = rules;
  const descriptions = [
    ...Object.entries(requires).map(([label, values]) => `${label} ${values.join(' or ')}`),
    ...Object.entries(near).map(([host, ms]) => `within ${ms} ms of ${host}`),
    ...affinities.map(affinityRuleInCliSyntax),
    ...(isPinned ? ['pinned'] : []),
    ...(maxDowntimeMs === null ? [] : [`downtime at most ${maxDowntimeMs} ms`]),
    ...(priority === 'normal' ? [] : [priority]),
  ];
  return descriptions.join(', ') || 'no rules';
}

function parseRequirement(text: string): readonly [string, readonly string[]] {
  const [label = '', values = ''] = text.split('=', 2);
  if (label === '' || values === '') throw invalidOptionError('--require', text, 'region=de,fr');
  return [label, values.split(',')];
}

function parseDowntimeMs(text: string): number {
  if (!/^\d+(?:ms)?$/.test(text)) throw invalidOptionError('--max-downtime', text, '300');
  return Number.parseInt(text, 10);
}

function parseNearRule(text: string): readonly [string, number] {
  const [host = '', ms = ''] = text.split('=', 2);
  const maxRttMs = Number.parseFloat(ms);
  if (host === '' || !(maxRttMs > 0)) throw invalidOptionError('--near', text, 'host-c=5ms');
  return [host, maxRttMs];
}

/** Parses an affinity rule of the form `GROUP[@LABEL][=COUNT]`, such as `web@rack=2`. */
function parseAffinityRule(type: VmTie['type'], text: string): VmTie {
  const match = /^([\w.-]+)(?:@([\w.-]+))?(?:=(\d+))?$/.exec(text);
  if (match === null) throw invalidOptionError(`--${type}`, text, 'web@rack=2');
  const [, group = '', zone = 'host', count = type === 'spread' ? '2' : '1'] = match;
  return { type, group, zone, count: Number(count) };
}

function invalidOptionError(option: string, text: string, example: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `${option} cannot be "${text}"`, {
    hint: `Write it as in ${option} ${example}.`,
  });
}
