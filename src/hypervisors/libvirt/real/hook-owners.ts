/**
 * The part of the hook that keeps libvirt from taking back a shared image.
 *
 * When a QEMU ends, libvirt gives its images to root. By then the VM may run on another host, whose
 * writes to network storage would fail. A running domain's XML cannot be changed to prevent that.
 * But libvirt does it between the hook's steps "stopped" and "release", and skips a file on a
 * read-only mount. So the hook mounts each shared image read-only for that moment, on this host only.
 */

/** Has a file for each UUID, with the files and directories that are shared. Each ends in a slash. */
export const SHARED_PATHS_DIRECTORY = 'shared';

/** Such a list for a parked domain, in memory. The hook removes it once that QEMU has ended. */
export function parkedPathsFileOf(root: string, uuid: string): string {
  return `${root}/run/libvirt/dwcp-${uuid}.parked`;
}

/** Shell functions. They use `$pipes`, `$uuid`, `$parked` and `$protected`, and read the rest of the domain's XML. */
export const IMAGE_OWNER_SHELL_FUNCTIONS: string = String.raw`unescape_xml() {
  sed "s/&lt;/</g; s/&gt;/>/g; s/&quot;/\"/g; s/&apos;/'/g; s/&amp;/\&/g"
}

# The NVRAM and the top image of each disk. libvirt leaves read-only and shareable disks alone.
written_files() {
  sed -n -E "
    s/^    <nvram[^>]*>(.+)<\/nvram>/\1/p
    /^    <(disk|nvram)[ >]|^      <(readonly|shareable)\/>/ { z; h; }
    /^      <source file='/ { s/^[^']*'([^']*)'.*/\1/; h; }
    /^      <source pool='/ { s/.* volume='([^']*)'.*/\1/; h; }
    /^    <\/(disk|nvram)>/ { g; /./p; }" | unescape_xml
}

shared_places() {
  cat "$pipes/${SHARED_PATHS_DIRECTORY}/$uuid" "$parked" 2>/dev/null
}

# The XML has only the name of a pool's volume. A migration has listed its path.
with_volume_paths() {
  while IFS= read -r file; do
    case $file in /*) printf '%s\n' "$file"; continue ;; esac
    shared_places | while IFS= read -r place; do
      case $place in */"$file"/) dirname "$place." ;; esac
    done
  done
}

is_shared() {
  shared_places | {
    while IFS= read -r place; do
      case $1/ in "$place"*) exit 0 ;; esac
    done
    exit 1
  }
}

protect_owners() {
  [ -n "$(shared_places)" ] || return
  written_files | with_volume_paths | while IFS= read -r file; do
    is_shared "$file" && [ -f "$file" ] && [ -w "$file" ] || continue
    # libvirt counts the users of an image, and will miss this one's end. This makes it count afresh.
    for driver in dac selinux; do
      setfattr -x "trusted.libvirt.security.timestamp_$driver" "$file" 2>/dev/null
    done
    printf '%s %s\n' "$(stat -L -c %u:%g "$file")" "$file" >> "$protected" &&
      mount --bind -o ro "$file" "$file"
  done
}

end_protection() {
  [ ! -e "$parked" ] || rm -f "$parked"
  [ -e "$protected" ] || return
  while IFS=' ' read -r owner file; do
    # Where the hook may not mount, it can only undo libvirt's change.
    if [ -w "$file" ]; then chown "$owner" "$file"; else umount --lazy "$file"; fi
  done < "$protected"
  rm -f "$protected"
}`;
