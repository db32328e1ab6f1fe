/** Hides the secrets in a VM's definition before it is shown. In doubt, it hides too much. */

import { optionNameOf } from '../../hypervisors/vmm/command-line.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';

const HIDDEN = '(hidden)';
/** `key-secret` and `password-secret` only name an object, so they are not among these. */
const SECRET_KEY = String.raw`[\w.-]*?(?:pass(?:word|wd|phrase)?|pwd|token|cookie|credential\w*|key|_secret)|secret`;
/** These carry credentials for the guest, or a secret object's value, under harmless keys. */
const EXTRA_KEY_BY_OPTION: Readonly<Record<string, string>> = {
  object: 'data',
  set: String.raw`[\w.-]*\.data`,
  fw_cfg: 'string',
  smbios: 'value',
};
const SECRET_NAME_PATTERN = new RegExp(`^(?:.*:)?(?:${SECRET_KEY}|query)$`, 'i');
/** In QEMU's options, two commas are a comma within a value. */
const VALUE = '(?:[^,]|,,)*';
const URL_USER_PATTERN = /(:\/\/)(?!\/)(?:[^\s",]|,,){1,1024}@/g;
const URL_QUERY_PATTERN = /(\b(?:https?|ftps?):\/\/[^\s"?]{0,2048}\?)(?:[^\s",]|,,)*/gi;

/** `text` is a URL, the value of one of QEMU's options, or a sentence that may quote either. */
export function hideSecrets(text: string, option = ''): string {
  const extraKey = Object.hasOwn(EXTRA_KEY_BY_OPTION, option) ? EXTRA_KEY_BY_OPTION[option] : [];
  const key = `(?:${[SECRET_KEY, extraKey].flat().join('|')})`;
  const pair = new RegExp(`((?<![\\w.-])${key}=)(?!(?:on|off)(?:,(?!,)|$))${VALUE}`, 'gi');
  const jsonPair = new RegExp(String.raw`((["'])${key}\2\s*:\s*(["']))(?:\\.|(?!\3).)*`, 'gi');
  return text
    .replace(URL_USER_PATTERN, `$1${HIDDEN}@`)
    .replace(URL_QUERY_PATTERN, `$1${HIDDEN}`)
    .replace(jsonPair, `$1${HIDDEN}`)
    .replace(pair, `$1${HIDDEN}`);
}

export function argumentsWithoutSecrets(args: readonly string[]): readonly string[] {
  return args.map((arg, at) => hideSecrets(arg, optionNameOf(args[at - 1])));
}

/** The parts of a definition that may hold secrets, of whichever kind it is. */
interface SpecTexts {
  readonly kind: string;
  readonly args?: readonly string[];
  readonly sharedDisks?: readonly string[];
  readonly localDisks?: readonly string[];
}

export function specWithoutSecrets<Spec extends SpecTexts>(spec: Spec): Spec {
  const { args, sharedDisks, localDisks } = spec;
  return {
    ...spec,
    ...(args && { args: argumentsWithoutSecrets(args) }),
    ...(sharedDisks && { sharedDisks: sharedDisks.map((file) => hideSecrets(file)) }),
    ...(localDisks && { localDisks: localDisks.map((file) => hideSecrets(file)) }),
  };
}

export function xmlWithoutSecrets(element: XmlElement, option = ''): XmlElement {
  const isSecret = (name = ''): boolean => SECRET_NAME_PATTERN.test(name);
  const { name, children, text } = element;
  const attributes = Object.entries(element.attributes).map(([key, value]) => {
    const isNamedSecret = key === 'value' && isSecret(element.attributes['name']);
    return [key, isSecret(key) || isNamedSecret ? HIDDEN : hideSecrets(value, option)];
  });
  const hasGuestCredentials = name === 'oemStrings' || element.attributes['type'] === 'fwcfg';
  return {
    ...element,
    attributes: Object.fromEntries(attributes),
    text: text !== '' && isSecret(name) ? HIDDEN : hideSecrets(text),
    ...(element.tail && { tail: hideSecrets(element.tail) }),
    children: children.map((child, at) =>
      hasGuestCredentials && child.text !== ''
        ? { ...child, text: HIDDEN }
        : // In `qemu:commandline`, the element before has the option's name.
          xmlWithoutSecrets(child, optionNameOf(children[at - 1]?.attributes['value'])),
    ),
  };
}
