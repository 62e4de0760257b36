/** Sleeps for `ms`, or until the signal aborts. */
import type { Ports, TimerHandle } from '../../foundation/ports.ts';

export async function pause(
  { timers }: Pick<Ports, 'timers'>,
  ms: number,
  signal: AbortSignal,
): Promise<void> {
  if (signal.aborted) return;
  let timer: TimerHandle | undefined;
  let wake = (): void => undefined;
  await new Promise<void>((resolve) => {
    wake = () => resolve();
    timer = timers.after(ms, wake);
    signal.addEventListener('abort', wake);
  });
  timer?.cancel();
  signal.removeEventListener('abort', wake);
}
