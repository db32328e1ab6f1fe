/** Import this before the simulator, so that it saves the function without its tripwire. */
export const realSetTimeout: typeof setTimeout = setTimeout;
