/** Returns a Node socket's descriptor, or -1 once it is closed. Node has no public API for that. */
export function descriptorOf(socket: object): number {
  const { _handle: handle } = socket as { _handle: { fd: number } | null };
  return handle?.fd ?? -1;
}
