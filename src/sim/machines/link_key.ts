/** The map key of a directed link. */

export const linkKey = (from: number | string, to: number | string): string => `${from}>${to}`;
