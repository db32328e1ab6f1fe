/**
 * The part of the hook that judges an unmanaged domain when no agent answers. It goes by a list of
 * the names and disks of the cluster's VMs, which the agent keeps.
 */

export const RESERVATIONS_FILE_NAME = 'reserved';

/** A network disk is left to the agent, because only its servers tell it from another of that name. */
export function renderReservations(names: readonly string[], disks: readonly string[]): string {
  const paths = disks.filter((disk) => disk.startsWith('/'));
  const lines = [...names.map((name) => `name ${name}`), ...paths.map((path) => `disk ${path}`)];
  return lines.map((line) => `${line}\n`).join('');
}

/** Shell functions. They use `$pipes`, and `$disks` with the domain's disk elements. */
export const RESERVATION_SHELL_FUNCTIONS: string = String.raw`written_paths() {
  printf '%s\n' "$disks" | sed -n -E "
    /^    <disk |^      <(readonly|transient)[ \/]/ { z; h; }
    /^      <source (file|dev)='/ { s/^[^']*'([^']*)'.*/\1/; h; }
    /^    <\/disk>/ { g; /./p; }" | unescape_xml
}

# Prints what the domain named $1 has in common with a VM of the cluster.
find_reserved() {
  {
    printf 'name %s\n' "$1"
    written_paths | while IFS= read -r file; do
      printf 'disk %s\n' "$file" "$(readlink -m "$file")"
    done
  } | grep -Fx -m 1 -f "$pipes/${RESERVATIONS_FILE_NAME}" 2>/dev/null
}`;
