/** The systemd unit of the guard (`native/guard/main.cc`), and its drop-ins for other units. */

import { join } from 'node:path';
import { DEFAULT_GUARD_SOCKET } from '../ports/guard.ts';

export const GUARD_UNIT = 'dwcp-guard.service';

/** The guard of the installation whose `bin/dwcp.js` is `program`. */
export function guardProgramPath(program: string): string {
  return join(program, '../../native/build/Release/dwcp-guard');
}

export function guardUnitFiles(quotedProgram: string): Readonly<Record<string, string>> {
  return {
    [GUARD_UNIT]: `[Unit]
Description=dwcp guard of protected VMs
# At shutdown it may still have to flush a VM's writes.
After=network-online.target remote-fs.target
IgnoreOnIsolate=yes
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart=${quotedProgram} ${DEFAULT_GUARD_SOCKET}
# With protected VMs, the watchdog resets the host unless the guard is back within seconds.
Restart=always
RestartSec=250ms
# If the agent is dead, the guard stays until the lease has expired.
TimeoutStopSec=infinity
# A flush that waits for dead storage cannot be killed, and must not hold up the next guard.
KillMode=process
SyslogIdentifier=dwcp-guard
LimitNOFILE=65536
TasksMax=infinity
`,
    // A drop-in also reaches the unit that an earlier release has written to /etc.
    'dwcp.service.d/dwcp-guard.conf': `[Unit]
Wants=${GUARD_UNIT}
After=${GUARD_UNIT}
# A guard that is stopped under a running agent starts again. With Requires=, its restart after a
# crash would wait for the agent to stop.
Upholds=${GUARD_UNIT}
`,
    'sleep.target.d/dwcp-guard.conf': `# A suspended host would wake up with VMs that have failed over meanwhile.
[Unit]
AssertPathExists=!${DEFAULT_GUARD_SOCKET}.list
`,
  };
}
