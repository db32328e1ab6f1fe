/**
 * Whether this is `npm test` or CI's gate, where a costly test tries fewer cases. It tries all of
 * them when it is run by name, by `npm run test:all` or by `.ci/run full`.
 */
export const isGate: boolean = process.env['DWCP_CI'] === 'gate';
