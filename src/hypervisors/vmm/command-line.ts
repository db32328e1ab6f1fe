/** QEMU's command line as options with values, and a value's `key=value` pairs, which may be JSON as well. */

export interface CommandOption {
  /** The option's name without its leading dashes. */
  readonly name: string;
  readonly value: string | null;
}

/** Options that take no value. Every other option takes exactly one value. */
const VALUELESS_OPTIONS: ReadonlySet<string> = new Set([
  ...['h', 'help', 'version', 'S', 's', 'daemonize', 'no-shutdown', 'no-reboot', 'snapshot'],
  ...['enable-kvm', 'nodefaults', 'no-user-config', 'nographic', 'usb', 'preconfig'],
  ...['only-migratable', 'full-screen', 'no-acpi', 'no-hpet', 'no-fd-bootchk', 'mem-prealloc'],
  ...['singlestep', 'win2k-hack', 'portrait', 'async-teardown', 'enable-sync-profile'],
  ...['alt-grab', 'ctrl-grab', 'no-quit', 'semihosting', 'xen-attach', 'xen-domid-restrict'],
  ...['perfmap', 'jitdump'],
]);

/** QEMU accepts both `-option` and `--option`. An argument without a dash is a value. */
export function optionNameOf(arg = ''): string {
  return arg.startsWith('-') ? arg.replace(/^--?/, '') : '';
}

export function readCommandLine(args: readonly string[]): readonly CommandOption[] {
  const options: CommandOption[] = [];
  for (let at = 0; at < args.length; at += 1) {
    const arg = args[at] ?? '';
    // A bare argument is the image of the first disk.
    if (!arg.startsWith('-')) options.push({ name: 'hda', value: arg });
    else {
      const name = optionNameOf(arg);
      const value = VALUELESS_OPTIONS.has(name) ? null : (args[at + 1] ?? null);
      options.push({ name, value });
      if (value !== null) at += 1;
    }
  }
  return options;
}

export function writeCommandLine(options: readonly CommandOption[]): string[] {
  return options.flatMap(({ name, value }) =>
    value === null ? [`-${name}`] : [`-${name}`, value],
  );
}

type Pair = readonly [key: string, value: unknown];

/**
 * The `key=value` pairs of one QEMU command-line option. Keys may repeat, and their order may
 * matter.
 */
export class OptionSettings {
  readonly #pairs: readonly Pair[];
  readonly #isJson: boolean;

  private constructor(pairs: readonly Pair[], isJson: boolean) {
    this.#pairs = pairs;
    this.#isJson = isJson;
  }

  /** `impliedKey` is the key for a leading bare value, such as `driver` in `-device e1000`. */
  static read(text: string, impliedKey: string): OptionSettings {
    if (text.startsWith('{')) {
      try {
        return new OptionSettings(Object.entries(JSON.parse(text) as object), true);
      } catch {
        // QEMU refuses malformed JSON too, so parsing the text as pairs does no harm.
      }
    }
    const pairs = splitAtCommas(text).map((part, index): Pair => {
      const at = part.indexOf('=');
      if (at >= 0) return [part.slice(0, at), part.slice(at + 1).replaceAll(',,', ',')];
      return index === 0 ? [impliedKey, part.replaceAll(',,', ',')] : [part, undefined];
    });
    return new OptionSettings(pairs, false);
  }

  static of(values: Readonly<Record<string, unknown>>, isJson = true): OptionSettings {
    return new OptionSettings(Object.entries(values), isJson);
  }

  get(key: string): string | null {
    const value = this.#pairs.findLast(([name]) => name === key)?.[1];
    return typeof value === 'string' || typeof value === 'number' ? String(value) : null;
  }

  /** Accepts QEMU's spellings of true: `on`, `yes`, `y`, `true`, or the key without a value. */
  isOn(key: string): boolean {
    const pair = this.#pairs.findLast(([name]) => name === key);
    return pair !== undefined && /^(?:on|yes|y|true)$/.test(String(pair[1] ?? 'on'));
  }

  has(key: string): boolean {
    return this.#pairs.some(([name]) => name === key);
  }

  /** Returns a copy with the changes applied. A null value removes its key. */
  with(changes: Readonly<Record<string, unknown>>): OptionSettings {
    const unchangedPairs = this.#pairs.filter(([key]) => !(key in changes));
    const added = Object.entries(changes).filter(([, value]) => value !== null);
    return new OptionSettings([...unchangedPairs, ...added], this.#isJson);
  }

  without(isUnwanted: (key: string) => boolean): OptionSettings {
    return new OptionSettings(
      this.#pairs.filter(([key]) => !isUnwanted(key)),
      this.#isJson,
    );
  }

  /** Returns a copy in which `change` has replaced each pair whose value is text, in its place. */
  mapEntries(change: (key: string, text: string) => Pair): OptionSettings {
    return new OptionSettings(
      this.#pairs.map(([key, value]) =>
        typeof value === 'string' ? change(key, value) : [key, value],
      ),
      this.#isJson,
    );
  }

  /** Spells a key without a value as `key=on`. */
  withFlagsAsValues(): OptionSettings {
    return new OptionSettings(
      this.#pairs.map(([key, value = 'on']) => [key, value]),
      this.#isJson,
    );
  }

  /** Converts JSON to `key=value` pairs with dotted keys, which `-blockdev` accepts as well. */
  withDottedKeys(): OptionSettings {
    return this.#isJson ? new OptionSettings(this.#pairs.flatMap(flatPairs), false) : this;
  }

  /** The pairs whose values are text. */
  entries(): readonly (readonly [string, string])[] {
    return this.#pairs.flatMap(([key, value]) => (typeof value === 'string' ? [[key, value]] : []));
  }

  /** Every string among the option's values, including those nested in JSON. */
  texts(): readonly string[] {
    return this.#pairs.flatMap(([, value]) => collectStrings(value));
  }

  toString(): string {
    if (this.#isJson) return JSON.stringify(Object.fromEntries(this.#pairs));
    return this.#pairs
      .map(([key, value]) => {
        return value === undefined ? key : `${key}=${String(value).replaceAll(',', ',,')}`;
      })
      .join(',');
  }
}

/** Splits an option's value at single commas. QEMU escapes a literal comma by doubling it. */
function splitAtCommas(text: string): readonly string[] {
  return text.match(/(?:[^,]|,,)+/g) ?? [];
}

function flatPairs([key, value]: Pair): readonly Pair[] {
  if (typeof value === 'boolean') return [[key, value ? 'on' : 'off']];
  if (typeof value !== 'object' || value === null) return [[key, value ?? '']];
  return Object.entries(value).flatMap(([inner, each]) => flatPairs([`${key}.${inner}`, each]));
}

function collectStrings(value: unknown): readonly string[] {
  if (typeof value === 'string') return [value];
  return typeof value === 'object' && value !== null
    ? Object.values(value).flatMap(collectStrings)
    : [];
}
