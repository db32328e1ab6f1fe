/** The other files that the header of a qcow2 image names. */

export const QCOW2_HEADER_READ_BYTES = 65_536;
const MAGIC = 0x514649fb;
const HEADER_OFFSETS = {
  version: 4,
  backingOffset: 8,
  backingLength: 16,
  features: 76,
  headerLength: 100,
} as const;
const VERSION_2_HEADER_BYTES = 72;
const FEATURE_DATA_FILE = 4;
const HEADER_EXTENSION_TYPES = { end: 0, backingFormat: 0xe2792aca } as const;

export interface Qcow2FileLinks {
  readonly backingFile: string | null;
  readonly isBackingRaw: boolean;
  /** What the image has that cannot be checked. */
  readonly problem: string | null;
}

/** Reads the start of an image. Null unless it is qcow2. */
export function readQcow2Links(head: Uint8Array): Qcow2FileLinks | null {
  const view = new DataView(head.buffer, head.byteOffset, head.length);
  if (head.length < 4 || view.getUint32(0) !== MAGIC) return null;
  const uncheckableResult = (problem: string): Qcow2FileLinks => ({
    backingFile: null,
    isBackingRaw: false,
    problem,
  });
  const textAt = (at: number, length: number): string => {
    if (at + length > head.length) throw new RangeError();
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(
      head.subarray(at, at + length),
    );
  };
  try {
    const isVersion2 = view.getUint32(HEADER_OFFSETS.version) < 3;
    if (!isVersion2 && view.getUint32(HEADER_OFFSETS.features) & FEATURE_DATA_FILE)
      return uncheckableResult('an external data file');
    const backingNameOffset = Number(view.getBigUint64(HEADER_OFFSETS.backingOffset));
    const backingFile =
      backingNameOffset === 0
        ? ''
        : textAt(backingNameOffset, view.getUint32(HEADER_OFFSETS.backingLength));
    if (backingFile === '') return { backingFile: null, isBackingRaw: false, problem: null };
    // A name such as `json:{...}` or `nbd://...` is no path.
    if (/^[^/]*:|\0/.test(backingFile))
      return uncheckableResult('a backing store that is not a file');
    const backingFormats: string[] = [];
    let at = isVersion2 ? VERSION_2_HEADER_BYTES : view.getUint32(HEADER_OFFSETS.headerLength);
    while (at < backingNameOffset && view.getUint32(at) !== HEADER_EXTENSION_TYPES.end) {
      const length = view.getUint32(at + 4);
      if (view.getUint32(at) === HEADER_EXTENSION_TYPES.backingFormat)
        backingFormats.push(textAt(at + 8, length));
      at += 8 + Math.ceil(length / 8) * 8;
    }
    const format = backingFormats.join();
    if (format !== 'raw' && format !== 'qcow2')
      return uncheckableResult('a backing file that is not declared as raw or qcow2');
    return { backingFile, isBackingRaw: format === 'raw', problem: null };
  } catch {
    return uncheckableResult('a damaged header');
  }
}
