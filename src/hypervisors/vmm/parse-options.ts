/**
 * For a schema that is used a few times in a migration. zod would otherwise generate code for it on
 * its first use, which takes milliseconds and is never repaid.
 */
export const JITLESS_PARSE_OPTIONS = { jitless: true } as const;
