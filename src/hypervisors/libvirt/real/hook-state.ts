/**
 * The part of the hook that keeps a TPM's state and an NVRAM from being lost with a definition.
 *
 * libvirt deletes a TPM's state after the hook's step "release" if the domain is transient by then, unless its
 * XML says `persistent_state='yes'`. That happens after a refused `virsh create` from older XML, and
 * after an undefine of a domain that has run since before its adoption. No hook can prevent it, and
 * none runs afterwards. So the hook copies the state, beside it because hosts may share it.
 *
 * `virsh undefine --nvram` runs no hook, so an NVRAM is copied whenever its domain ends. Only an
 * operator puts that copy back, because the VM may have written newer variables since.
 */

export const COPY_SUFFIX = '.dwcp-copy';
const DELETION_POLL_INTERVAL_SECONDS = 0.1;
const DELETION_POLLS_MAX = 100;

/** Shell functions. They use `$root`, `$uuid` and `$was_parked`, and read the rest of the domain's XML. */
export const STATE_SHELL_FUNCTIONS: string = String.raw`copy_nvram() {
  nvram=$(sed -n '/^    <nvram[ >]/,/<\/nvram>/p; /^  <\/os>/q' | written_files)
  [ -f "$nvram" ] && [ -s "$nvram" ] || return
  copy=$nvram${COPY_SUFFIX}
  rm -f "$copy.new"
  cp -p "$nvram" "$copy.new" && sync "$copy.new" && mv -T "$copy.new" "$copy"
}

find_tpm_state() {
  tpm=$(sed -n '/<tpm[ >]/,/<\/tpm>/p')
  case $tpm in *"type='emulator'"*) ;; *) return 1 ;; esac
  state=$(printf '%s\n' "$tpm" | sed -n "s|.*<source .*path='\([^']*[^/']\)/*'.*|\1|p" | unescape_xml)
  [ "$state" ] || state=$root/var/lib/libvirt/swtpm/$uuid
  copy=$state${COPY_SUFFIX}
}

has_tpm_state() {
  [ "$(find "$state" -type f ! -name '.lock*' 2>/dev/null)" ]
}

copy_tpm_state() {
  find_tpm_state || return
  case $tpm in *"persistent_state='yes'"*) return ;; esac
  has_tpm_state || return
  rm -rf "$copy.new"
  cp -a "$state" "$copy.new" && rm -rf "$copy" && mv -T "$copy.new" "$copy" && sync -f "$copy" || return
  # The VM may be running on another host, whose swtpm needs its directory back at once.
  for poll in $(seq ${DELETION_POLLS_MAX}); do
    [ -e "$state" ] || { mv -T "$copy" "$state"; break; }
    sleep ${DELETION_POLL_INTERVAL_SECONDS}
  done < /dev/null > /dev/null 2>&1 &
}

copy_state() {
  xml=$(cat)
  # A parked domain's files may be another host's by now.
  [ "$was_parked" ] || printf '%s\n' "$xml" | copy_nvram
  printf '%s\n' "$xml" | copy_tpm_state
}

# Before a start. From then on the copy would be out of date.
restore_tpm_state() {
  find_tpm_state && [ -e "$copy" ] || return 0
  if has_tpm_state; then rm -rf "$copy"; else cp -aT "$copy" "$state" && rm -rf "$copy"; fi
}`;
