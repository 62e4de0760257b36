/** Functions that the tests add to the page. They are text, because the tests have no DOM types. */

export interface PageTools {
  /** Empties the storage, and goes to a route without a view: `reusable`, or `used` after a login. */
  leaveView(): Promise<void>;
  /** Ends the waits between polls now. The 30 s between counts are not such a wait. */
  pollNow(): void;
  /** Estimates the presses of Tab that reach the element: negative for Shift+Tab, 0 only if focused. */
  tabsTo(element: unknown): number;
}

export const PAGE_TOOLS = `{
  const [after, now] = [setTimeout, performance.now.bind(performance)];
  const waits = new Map();
  let skippedMs = 0;
  performance.now = () => now() + skippedMs;
  window.setTimeout = (run, ms, ...args) => {
    if (!(ms >= 1000 && ms < 10000)) return after(run, ms, ...args);
    const id = after(() => waits.delete(id) && run(), ms);
    waits.set(id, run);
    return id;
  };
  const clear = clearTimeout;
  window.clearTimeout = (id) => (waits.delete(id), clear(id));
  window.pageTools = {
    async leaveView() {
      location.hash = sessionStorage.length > 0 || document.querySelector('dialog') ? '#/used' : '#/reusable';
      await new Promise((resolve) => addEventListener('hashchange', resolve, { once: true }));
      localStorage.clear();
      sessionStorage.clear();
    },
    pollNow() {
      skippedMs += 1000;
      for (const [id, run] of [...waits]) clearTimeout(id), run();
    },
    tabsTo(element) {
      const focused = document.activeElement;
      const stops = [...document.querySelectorAll('a, button, input, select, textarea, [tabindex]')].filter(
        (one) => one === focused || (one.tabIndex >= 0 && !one.disabled && one.checkVisibility()),
      );
      const [from, to] = [stops.indexOf(focused), stops.indexOf(element)];
      return from < 0 || to < 0 ? 1 : to - from;
    },
  };
}`;
