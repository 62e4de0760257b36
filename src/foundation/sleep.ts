/** Waits on injected timers. Apart from ports.ts, because pure modules import that and have no promises. */
import type { Ports } from './ports.ts';

export const sleep = ({ timers }: Ports, delayMs: number): Promise<void> =>
  new Promise((resolve) => void timers.after(delayMs, resolve));
