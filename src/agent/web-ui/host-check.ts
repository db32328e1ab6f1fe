/**
 * The defence against DNS rebinding. A foreign site can point its own name at this address, and the browser then treats
 * site and agent as one origin. Only the Host header reveals the foreign name.
 */

/**
 * True if the Host header is `localhost`, the local address of the connection, or one of the
 * configured `names`.
 */
export function isAllowedHostHeader(
  header: string | undefined,
  localAddress: string | undefined,
  names: readonly string[],
): boolean {
  const host = hostOf(header ?? '');
  if (host === '') return false;
  const address = (localAddress ?? '').replace(/^::ffff:/, '').toLowerCase();
  return host === 'localhost' || host === address || names.some((name) => hostOf(name) === host);
}

/** The host name without port, brackets or trailing dot. */
function hostOf(header: string): string {
  const match = /^(?:\[([^\]]+)\]|([^:]+))(?::\d*)?$/.exec(header.trim().toLowerCase());
  return (match?.[1] ?? match?.[2] ?? '').replace(/\.$/, '');
}
