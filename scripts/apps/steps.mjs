// What the Node.js checks share. URI names the database; scripts/drivers/apps_test.go describes the protocol.
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

export { default as assert } from "node:assert/strict";

export const uri = process.env.URI;
export const dbName = uri.match(/^mongodb:\/\/[^/]+\/([^?]+)/)[1];
// A free port on 127.0.0.1, for applications that listen.
export const port = Number(process.env.CHECK_PORT);

let failed = false;

// Runs one step of the check. Later steps run even if it fails.
export async function step(name, fn) {
  try {
    const timeout = sleep(90_000, null, { ref: false }).then(() => Promise.reject(new Error("timed out")));
    await Promise.race([fn(), timeout]);
    console.log("ok  ", name);
  } catch (error) {
    failed = true;
    console.log("FAIL", name, String(error?.stack ?? error).slice(0, 1500));
  }
}

export async function killNode() {
  console.log("kill");
  await once(process.stdin, "data");
}

export async function until(what, fn) {
  for (const end = Date.now() + 60_000; !(await fn()); await sleep(100)) {
    if (Date.now() > end) throw new Error(`timed out waiting for ${what}`);
  }
}

// Runs n calls concurrently, and fails unless all succeed.
export async function together(n, fn) {
  const results = await Promise.allSettled(Array.from({ length: n }, (_, i) => fn(i)));
  const bad = results.filter((result) => result.status === "rejected");
  if (bad.length) throw new Error(`${bad.length} of ${n} failed: ${bad[0].reason?.message}`);
}

// Exits without waiting for the application's timers and sockets.
export function done() {
  process.stdout.write(failed ? "" : "done\n", () => process.exit(failed ? 1 : 0));
}
