/** The agent's exit status under systemd when a restart cannot help: EX_CONFIG of sysexits.h. */
export const EXIT_PERMANENT_FAILURE = 78;
