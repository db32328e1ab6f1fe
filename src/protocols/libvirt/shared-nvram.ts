/** Names and rewrites the NVRAM of a protected domain, which moves beside one of its shared disks. */

import type { XmlElement } from '../../ports/libvirt/xml.ts';
import { isDeclaredShared } from '../volumes/declared.ts';
import { element, find, replaceOrAppendChild, updateElements, withAttributes } from './xml.ts';

export function isMovedNvram(path: string): boolean {
  return /\.dwcp-shared(?:-\d+)?(?:\.\w+)?$/.test(path);
}

/** The name of a copy of the file `name`. A later attempt avoids a file that has other content. */
export function sharedNvramName(name: string, attempt: number): string {
  const mark = attempt === 1 ? '.dwcp-shared' : `.dwcp-shared-${attempt}`;
  return name.replace(/(?:\.\w+)?$/, (extension) => mark + extension);
}

export function withNvram(domain: XmlElement, path: string): XmlElement {
  return updateElements(domain, 'os', (os) => {
    const nvram = find(os, 'nvram') ?? element('nvram');
    const source = find(nvram, 'source');
    return replaceOrAppendChild(
      os,
      source === undefined
        ? { ...nvram, text: path }
        : replaceOrAppendChild(nvram, withAttributes(source, { file: path })),
    );
  });
}

/** Adds an NVRAM that has moved, where only single disks are declared or proven shared. */
export function withMovedNvramDeclared(
  sharedDisks: readonly string[],
  firmwareState: readonly string[],
): readonly string[] {
  const undeclared = firmwareState.filter(
    (path) => isMovedNvram(path) && !isDeclaredShared(path, sharedDisks),
  );
  return [...sharedDisks, ...undeclared];
}
