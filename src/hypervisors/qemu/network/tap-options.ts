/** The tap backends on a QEMU command line, in all of their spellings. */
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';

export interface TapOption {
  readonly option: CommandOption;
  /** The backend's `id=`. Backends without one are numbered `#0`, `#1` and so on. */
  readonly id: string;
  readonly settings: OptionSettings;
}

/** The numbers under which QEMU inherits the descriptors of one backend, one for each queue. */
export interface TapDescriptors {
  readonly queues: readonly number[];
  readonly vhost: readonly number[];
}

/** QEMU creates its backends in this order. */
export const NETWORK_OPTIONS: readonly string[] = ['netdev', 'nic', 'net'];

/** Settings that name a descriptor or a program at the source. */
const SOURCE_ONLY_KEYS: ReadonlySet<string> = new Set([
  ...['fd', 'fds', 'vhostfd', 'vhostfds', 'script', 'downscript', 'helper', 'br'],
]);

/** Settings that QEMU takes only for a tap that it opens itself. */
const TAP_OPENING_KEYS: ReadonlySet<string> = new Set([
  ...SOURCE_ONLY_KEYS,
  'ifname',
  'queues',
  'vnet_hdr',
]);

/** The tap and bridge backends, in the order in which QEMU creates them. */
export function tapOptions(options: readonly CommandOption[]): readonly TapOption[] {
  let unnamedCount = 0;
  return NETWORK_OPTIONS.flatMap((name) => options.filter((each) => each.name === name)).flatMap(
    (option) => {
      const settings = OptionSettings.read(option.value ?? '', 'type');
      const type = settings.get('type');
      if (type === 'none' || type === 'nic') return [];
      const id = settings.get('id') ?? `#${unnamedCount++}`;
      return type === 'tap' || type === 'bridge' ? [{ option, id, settings }] : [];
    },
  );
}

export function rewriteTaps(
  options: readonly CommandOption[],
  rewrite: (tap: TapOption) => OptionSettings,
): readonly CommandOption[] {
  const rewritten = new Map(tapOptions(options).map((tap) => [tap.option, String(rewrite(tap))]));
  return options.map((option) => ({ ...option, value: rewritten.get(option) ?? option.value }));
}

/** Rewrites tap and bridge backends to taps that name no script, helper or descriptor. */
export function withPortableTaps(options: readonly CommandOption[]): readonly CommandOption[] {
  return rewriteTaps(options, ({ option, settings }) => {
    const queues = settings.get('fds')?.split(':').length;
    const hasVhostFd = (settings.get('vhostfd') ?? settings.get('vhostfds')) !== null;
    const on = option.value?.startsWith('{') ? true : 'on';
    return settings
      .without((key) => SOURCE_ONLY_KEYS.has(key))
      .with({
        ...(hasVhostFd && !settings.isOn('vhost') ? { vhost: on } : {}),
        type: 'tap',
        script: 'no',
        downscript: 'no',
        ...(queues === undefined ? {} : { queues }),
      });
  });
}

export function withDescriptors(
  settings: OptionSettings,
  { queues, vhost }: TapDescriptors,
): OptionSettings {
  const pluralSuffix = queues.length > 1 ? 's' : '';
  return settings
    .without((key) => TAP_OPENING_KEYS.has(key))
    .with({
      [`fd${pluralSuffix}`]: queues.join(':'),
      [`vhostfd${pluralSuffix}`]: vhost.length > 0 ? vhost.join(':') : null,
    });
}
