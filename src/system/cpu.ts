/** The CPU time of all threads of this process, native threads included. */
export function processCpuUs(): number {
  const { user, system } = process.cpuUsage();
  return user + system;
}
