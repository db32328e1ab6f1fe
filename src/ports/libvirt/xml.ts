/** XML as an immutable tree of plain data. `protocols/libvirt/xml.ts` parses and formats it. */
export interface XmlElement {
  /** With its prefix, as in `qemu:commandline`. */
  readonly name: string;
  readonly attributes: Readonly<Record<string, string>>;
  readonly children: readonly XmlElement[];
  /** The text before the first child. Indentation is dropped. */
  readonly text: string;
  /** The text that follows this element in its parent. Only `<metadata>` can have any. */
  readonly tail?: string;
}
