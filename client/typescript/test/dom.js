// A DOM for the tests of the framework packages. React DOM looks for it while it loads.
import { setTimeout } from "node:timers/promises";
import { Window } from "happy-dom";

export const window = new Window();
globalThis.window = window;
globalThis.document = window.document;
globalThis.navigator ??= window.navigator;

export const { createRoot, hydrateRoot } = await import("react-dom/client");

/** Repeats an assertion until it passes. It fails with the last error after 15 seconds. */
export async function until(check) {
  for (const end = Date.now() + 15_000; ; await setTimeout(5)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > end) throw error;
    }
  }
}
