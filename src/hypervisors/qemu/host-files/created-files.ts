/** The sockets, logs and recordings that QEMU creates as it starts. */

import { resolve } from 'node:path';
import { storage } from '../../storage/storage.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';
import { RUN_DIRECTORY_PLACEHOLDER } from '../../vmm/run-directory.ts';
import { chardevOf, listeningPath, mapChardevs } from '../chardevs.ts';

/** A file that QEMU always writes from its start, because its format has a header. */
interface NonAppendableFile {
  readonly path: string;
  readonly withPath: (path: string) => CommandOption;
}

/** Their paths as the arguments spell them, except for those in the run directory. */
export function filesCreatedByQemu(args: readonly string[]): readonly string[] {
  const paths = readCommandLine(args).flatMap((option) => {
    const chardev = chardevOf(option);
    if (chardev === null) return boundSocketPathsOf(option);
    return chardev.get('backend') === 'pty' ? chardev.get('path') : listeningPath(chardev);
  });
  return [...outputFilesOf(args), ...paths.filter(isOutsideRunDirectory)];
}

/** Those of `filesCreatedByQemu` that hold data: the logs and recordings. */
export function outputFilesOf(args: readonly string[]): readonly string[] {
  const paths = readCommandLine(args).flatMap((option) => {
    const chardev = chardevOf(option);
    if (chardev === null) return recordingFileOf(option)?.path ?? null;
    return [chardev.get('backend') === 'file' ? chardev.get('path') : null, chardev.get('logfile')];
  });
  return paths.filter(isOutsideRunDirectory);
}

/**
 * Rewrites the arguments of a VM that may have run elsewhere. Its logs may be on shared
 * storage, or left from an earlier stay, so none is emptied. No socket waits for a client.
 */
export async function withAppendingOutputs(
  args: readonly string[],
  workingDirectory: string,
): Promise<readonly string[]> {
  const options = mapChardevs(readCommandLine(args), (chardev) => {
    const backend = chardev.get('backend');
    const waitsForClient =
      chardev.isOn('server') &&
      (chardev.has('wait') ? chardev.isOn('wait') : !chardev.has('nowait'));
    const changes = {
      ...(backend === 'file' && isOutsideRunDirectory(chardev.get('path')) ? { append: 'on' } : {}),
      ...(isOutsideRunDirectory(chardev.get('logfile')) ? { logappend: 'on' } : {}),
      ...(backend === 'socket' && waitsForClient ? { wait: 'off' } : {}),
    };
    return Object.keys(changes).length === 0 ? chardev : chardev.with(changes);
  });
  return writeCommandLine(
    await Promise.all(options.map((option) => withNextRecordingPath(option, workingDirectory))),
  );
}

export function recordingFileOf(option: CommandOption): NonAppendableFile | null {
  const { name, value } = option;
  const recordingFileFromSetting = (
    settings: OptionSettings,
    key: string,
    defaultPath: string | null,
  ): NonAppendableFile | null => {
    const path = settings.get(key) ?? defaultPath;
    if (path === null) return null;
    return { path, withPath: (to) => ({ name, value: String(settings.with({ [key]: to })) }) };
  };
  const settings = OptionSettings.read(value ?? '', name === 'object' ? 'qom-type' : 'driver');
  if (name === 'device') return recordingFileFromSetting(settings, 'pcap', null);
  if (name === 'object' && settings.get('qom-type') === 'filter-dump') {
    return recordingFileFromSetting(settings, 'file', null);
  }
  const isWav = /^audio(?:dev)?$/.test(name) && settings.get('driver') === 'wav';
  return isWav ? recordingFileFromSetting(settings, 'path', 'qemu.wav') : null;
}

/** A recording cannot be appended to, so it continues in the first unused one of PATH.1, PATH.2 and so on. */
async function withNextRecordingPath(
  option: CommandOption,
  workingDirectory: string,
): Promise<CommandOption> {
  const recording = recordingFileOf(option);
  if (recording === null) return option;
  let path = recording.path;
  for (let count = 1; await hasContent(resolve(workingDirectory, path)); count += 1) {
    path = `${recording.path}.${count}`;
  }
  return path === recording.path ? option : recording.withPath(path);
}

async function hasContent(path: string): Promise<boolean> {
  return ((await storage.statIfPresent(path))?.size ?? 0) > 0;
}

/** The Unix sockets that consoles and networks bind. */
function boundSocketPathsOf({ name, value }: CommandOption): readonly (string | null)[] {
  const settings = OptionSettings.read(value ?? '', 'type').withDottedKeys();
  if (name === 'spice') return [settings.isOn('unix') ? settings.get('addr') : null];
  if (name === 'netdev' || name === 'nic') {
    return [settings.isOn('server') ? settings.get('addr.path') : null, settings.get('local.path')];
  }
  if ((name !== 'vnc' && name !== 'display') || settings.isOn('reverse')) return [];
  return settings.texts().map((text) => /^unix:(.+)$/s.exec(text)?.[1] ?? null);
}

function isOutsideRunDirectory(path: string | null): path is string {
  return path !== null && path !== '' && !path.startsWith(RUN_DIRECTORY_PLACEHOLDER);
}
