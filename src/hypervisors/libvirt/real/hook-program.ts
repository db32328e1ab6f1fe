/**
 * The program that libvirt runs for each step in the life of every domain. It is a shell script
 * that talks through named pipes, because a migration waits for it and Node starts too slowly.
 */
import { MIGRATION_ID_ELEMENT } from '../../../protocols/libvirt/hook.ts';
import { shellQuote } from '../../../util/shell.ts';
import { IMAGE_OWNER_SHELL_FUNCTIONS, parkedPathsFileOf } from './hook-owners.ts';
import { RESERVATION_SHELL_FUNCTIONS } from './hook-reservations.ts';
import { STATE_SHELL_FUNCTIONS } from './hook-state.ts';
import { ownTaintFileOf } from './monitor-taint.ts';

export const UUID_PATTERN: RegExp = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;
export const START_QUERY_PIPE_NAME = 'questions';
export const ALLOW_START_ANSWER = 'allow';
/** Longer than the agent needs to find that it has no quorum. */
const START_QUERY_TIMEOUT_SECONDS = 30;
/** Longer than the agent waits for storage and for the log. Then the domain starts without it. */
const UNGUARDED_QUERY_TIMEOUT_SECONDS = 6;
/** Takes the place of the migration in a question. The domain's disks are then in `PID.xml`. */
export const UNGUARDED_MARK = '?';

/** `directory` holds the pipes. Each question is one line: `PID UUID MIGRATION NAME`. */
export function renderHookScript(directory: string, uuids: readonly string[]): string {
  return `#!/bin/sh
# Written by the dwcp agent, which overwrites any change. It keeps libvirt from starting a second
# copy of these domains of the cluster, from giving their shared images to root, and from deleting
# their only TPM state or NVRAM. It refuses another domain only for a managed VM's name or disk.
managed='
${uuids.filter((uuid) => UUID_PATTERN.test(uuid)).join('\n')}
'
pipes=${shellQuote(directory)}

${IMAGE_OWNER_SHELL_FUNCTIONS}

${STATE_SHELL_FUNCTIONS}

${RESERVATION_SHELL_FUNCTIONS}

# Takes the seconds to wait, the migration and the domain's name. Sets $answer, if one comes.
ask_agent() {
  rm -f "$pipes/$$"
  mkfifo -m 600 "$pipes/$$" 2>/dev/null || return
  exec 3<>"$pipes/$$"
  # Without a reader, a write that may not block fails at once.
  printf '%s %s %s %s\\n' $$ "$uuid" "$2" "$3" |
    dd of="$pipes/${START_QUERY_PIPE_NAME}" bs=4096 oflag=nonblock conv=nocreat 2>/dev/null &&
    answer=$(timeout "$1" head -n 1 <&3)
  rm -f "$pipes/$$"
}

admit_unguarded() {
  disks=$(sed -n '/^    <disk /,/^    <\\/disk>/p')
  { printf '<domain><devices>%s</devices></domain>' "$disks" > "$pipes/$$.xml"; } 2>/dev/null &&
    ask_agent ${UNGUARDED_QUERY_TIMEOUT_SECONDS} '${UNGUARDED_MARK}' "$1"
  rm -f "$pipes/$$.xml"
  [ "$answer" = ${ALLOW_START_ANSWER} ] && return
  if [ -z "$answer" ]; then
    reserved=$(find_reserved "$1") || return 0
    answer="a VM of the cluster has the $reserved. Change it in this domain, or start the agent."
  fi
  printf 'dwcp: %s\\n' "$answer" >&2
  return 1
}

# Every start and incoming migration passes "prepare". Failing "reconnect" would kill a running VM.
case $2 in prepare | migrate | stopped | release) ;; *) exit 0 ;; esac
PATH=/usr/bin:/bin root=\${0%/etc/libvirt/*} uuid= migration=- answer= was_parked=
while IFS= read -r line; do
  case $line in
    '  <uuid>'*) [ "$uuid" ] || { uuid=\${line#*>}; uuid=\${uuid%<*}; } ;;
    *'</${MIGRATION_ID_ELEMENT}>'*) migration=\${line%%</${MIGRATION_ID_ELEMENT}>*}; migration=\${migration##*>} ;;
    '  <os'[' >']* | '  <devices>') break ;;
  esac
done
# Not in the data directory, whose disk may be full. A libvirtd that was killed sends no "release".
protected=$root/run/libvirt/dwcp-$uuid.protected
parked=${parkedPathsFileOf('$root', '$uuid')}
tainted=${ownTaintFileOf('$root', '$uuid')}
[ ! -e "$parked" ] || was_parked=yes
case $2 in prepare | release) end_protection; [ ! -e "$tainted" ] || rm -f "$tainted" ;; esac
case $managed in
  *"\${uuid:-none}"*) ;;
  *) [ "$2" = prepare ] || exit 0; admit_unguarded "$1"; exit ;;
esac
case $2 in stopped) protect_owners; exit 0 ;; release) copy_state; exit 0 ;; esac
case $migration in '' | *' '* | '${UNGUARDED_MARK}') migration=- ;; esac
if [ "$2" = migrate ]; then
  # A refusal in "prepare" could make libvirt delete the TPM state.
  [ "$migration" = - ] || exit 0
  printf 'dwcp: "%s" is managed by the cluster. Move it with: dwcp migrate\\n' "$1" >&2
  exit 1
fi

ask_agent ${START_QUERY_TIMEOUT_SECONDS} "$migration" "$1"
[ "$answer" = ${ALLOW_START_ANSWER} ] && { restore_tpm_state; exit; }
printf 'dwcp: %s\\n' "\${answer:-the agent does not answer, so \\"$1\\" may be running on another host. Start the agent. If dwcp was removed and the domain runs nowhere else, delete $0.}" >&2
exit 1
`;
}

/** The UUIDs in an installed program. */
export function parseGuardedUuids(program: string): readonly string[] {
  return program.split('\n').filter((line) => UUID_PATTERN.test(line));
}
