/**
 * Keeps secrets off the command line of a QEMU that dwcp starts, because every user of the host can
 * read it. They may come from a private `-readconfig` file or from a definition.
 */
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { DwcpError } from '../../../util/errors.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';
import { RUN_DIRECTORY_PLACEHOLDER } from '../../vmm/run-directory.ts';
import { driveSettings } from '../launch/drive-names.ts';

/**
 * The key that reads the same value from a file, by `OPTION KEY`. Firmware items and OEM strings are
 * how a guest is given its credentials.
 */
const FILE_KEY_BY_SETTING: ReadonlyMap<string, string> = new Map([
  ['object data', 'file'],
  ['fw_cfg string', 'file'],
  ['smbios value', 'path'],
]);
/** With `-secret` appended, these keys name a secret object instead. */
const PASSWORD_SETTING_PATTERN = /^(?:iscsi|spice) password$/;
/** A Ceph key, or the password of an iSCSI or HTTP server, in an image's name. */
const SECRET_IN_IMAGE_NAME_PATTERN = /rbd:.*:key=|:\/\/(?:[^/]*[%:][^/]*@|.*password=)/;
/** What QEMU reads as a value in a configuration file. */
const CONFIG_VALUE_PATTERN = /^[^"\n]{0,900}$/;
const IMPLIED_KEY_BY_OPTION: Readonly<Record<string, string>> = {
  object: 'qom-type',
  fw_cfg: 'name',
};

/** Calls `launch` with arguments that name private files instead. QEMU reads those as it starts. */
export async function withSecretsInFiles<T>(
  args: readonly string[],
  runDirectory: string,
  launch: (args: readonly string[]) => Promise<T>,
): Promise<T> {
  const secretByFileName = new Map<string, string>();
  const store = (secret: string): string => {
    const name = `dwcp-secret-${secretByFileName.size}`;
    secretByFileName.set(name, secret);
    return name;
  };
  const options = readCommandLine(args).flatMap((option) => {
    const drive = driveSettings(option);
    if (!drive?.texts().some((text) => SECRET_IN_IMAGE_NAME_PATTERN.test(text)))
      return withoutSecrets(option, store);
    // The whole drive goes into a file, so that its image keeps the name that other hosts compare.
    const config = driveConfigOf(drive).replaceAll(RUN_DIRECTORY_PLACEHOLDER, runDirectory);
    return { name: 'readconfig', value: `${RUN_DIRECTORY_PLACEHOLDER}/${store(config)}` };
  });
  if (secretByFileName.size === 0) return launch(args);
  try {
    for (const [name, secret] of secretByFileName)
      await writeFile(join(runDirectory, name), secret, { mode: 0o600 });
    return await launch(writeCommandLine(options));
  } finally {
    for (const name of secretByFileName.keys()) await rm(join(runDirectory, name), { force: true });
  }
}

function driveConfigOf(drive: OptionSettings): string {
  const lines = drive
    .withFlagsAsValues()
    .entries()
    .map(([key, text]) => {
      // QEMU's JSON may have single quotes.
      const value = /^json:[^']*$/.test(text) ? text.replaceAll('"', "'") : text;
      if (CONFIG_VALUE_PATTERN.test(value)) return key === 'id' ? '' : `${key} = "${value}"\n`;
      const what = `cannot keep a drive's key off QEMU's command line: its ${key}= is too long, or has a quote`;
      throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
        hint: 'Put the key into a secret object, and name that with password-secret=.',
      });
    });
  return `[drive${drive.has('id') ? ` "${drive.get('id')}"` : ''}]\n${lines.join('')}`;
}

/** `store` returns the name of a file in the run directory that will hold the secret. */
function withoutSecrets(
  option: CommandOption,
  store: (secret: string) => string,
): readonly CommandOption[] {
  const { name, value } = option;
  const settings = OptionSettings.read(value ?? '', IMPLIED_KEY_BY_OPTION[name] ?? '');
  if (name === 'object' && settings.get('qom-type') !== 'secret') return [option];
  const secretObjects: CommandOption[] = [];
  const changed = settings.mapEntries((key, text) => {
    const fileKey = FILE_KEY_BY_SETTING.get(`${name} ${key}`);
    if (fileKey !== undefined) return [fileKey, `${RUN_DIRECTORY_PLACEHOLDER}/${store(text)}`];
    if (!PASSWORD_SETTING_PATTERN.test(`${name} ${key}`)) return [key, text];
    const id = store(text);
    const object = `secret,id=${id},file=${RUN_DIRECTORY_PLACEHOLDER}/${id}`;
    secretObjects.push({ name: 'object', value: object });
    return [`${key}-secret`, id];
  });
  if (String(changed) === String(settings)) return [option];
  // The empty key stands for a leading flag, such as SPICE's `unix`.
  return [...secretObjects, { name, value: String(changed).replace(/^=/, '') }];
}
