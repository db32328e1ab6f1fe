/** Reads and rewrites character devices, both as `-chardev` and in short forms such as `-serial file:PATH`. */
import { type CommandOption, OptionSettings } from '../vmm/command-line.ts';

const CHARDEV_SHORTHAND_OPTIONS: ReadonlySet<string> = new Set(['serial', 'parallel', 'debugcon']);
/** The prefix of a short form that shares its device with a monitor. */
const MONITOR_PREFIX_PATTERN = /^mon:/;

/** The settings of the option's character device. Null if it has none that reaches outside QEMU. */
export function chardevOf({ name, value }: CommandOption): OptionSettings | null {
  if (name === 'chardev') return OptionSettings.read(value ?? '', 'backend');
  if (!CHARDEV_SHORTHAND_OPTIONS.has(name)) return null;
  const text = (value ?? '').replace(MONITOR_PREFIX_PATTERN, '');
  const [, kind = '', rest = ''] = /^(\w+):(.*)$/s.exec(text) ?? [];
  if (/^(?:file|pipe|pty)$/.test(kind))
    return OptionSettings.of({ backend: kind, path: rest }, false);
  if (kind === 'unix') return OptionSettings.read(rest, 'path').with({ backend: 'socket' });
  if (kind === 'udp') return OptionSettings.of({ backend: kind }, false);
  if (/^(?:tcp|telnet|tn3270|websocket)$/.test(kind)) {
    const settings = OptionSettings.read(rest, 'address');
    const [, host, port] = /^\[?(.*?)\]?:([^:]*)$/.exec(settings.get('address') ?? '') ?? [];
    const protocol = kind === 'tcp' ? {} : { [kind]: 'on' };
    return settings.with({ address: null, backend: 'socket', host, port, ...protocol });
  }
  return text.startsWith('/dev/')
    ? OptionSettings.of({ backend: 'serial', path: text }, false)
    : null;
}

/** `change` returns its argument to leave a device alone. A changed short form becomes a `-chardev`. */
export function mapChardevs(
  options: readonly CommandOption[],
  change: (chardev: OptionSettings) => OptionSettings,
): readonly CommandOption[] {
  return options.flatMap((option, at) => {
    const { name, value } = option;
    const chardev = chardevOf(option);
    const changed = chardev === null ? null : change(chardev);
    if (changed === null || changed === chardev) return [option];
    if (name === 'chardev') return [{ name, value: String(changed) }];
    // Keep the id that QEMU would have given the device.
    const earlierOptions = options.slice(0, at).filter((each) => each.name === name);
    const id = name === 'debugcon' ? name : `${name}${earlierOptions.length}`;
    const isMuxedWithMonitor = MONITOR_PREFIX_PATTERN.test(value ?? '');
    return [
      {
        name: 'chardev',
        value: String(changed.with({ id, mux: isMuxedWithMonitor ? 'on' : null })),
      },
      { name, value: `chardev:${id}` },
      ...(isMuxedWithMonitor ? [{ name: 'monitor', value: `chardev:${id}` }] : []),
    ];
  });
}

/** The path of the Unix socket on which the device listens, if it does. */
export function listeningPath(chardev: OptionSettings): string | null {
  const isServerSocket = chardev.get('backend') === 'socket' && chardev.isOn('server');
  return isServerSocket && !chardev.isOn('abstract') ? chardev.get('path') : null;
}
