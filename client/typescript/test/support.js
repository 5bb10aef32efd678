import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";

export const IDB = resolve(process.env.IDB ?? "../../bin/idb");

/** Starts `idb dev` on free ports. `url` is its native address, and `httpUrl` that of its first HTTP port. */
export async function startNode(...flags) {
  const directory = mkdtempSync(join(tmpdir(), "idb-test-"));
  const child = spawn(IDB, ["dev", "--port", "0", "--data", directory, ...flags], {
    env: Object.fromEntries(Object.entries(process.env).filter(([name]) => name !== "IDB")),
    stdio: ["ignore", "pipe", "inherit"],
  });
  await once(child, "spawn");
  const exited = once(child, "exit");
  const stop = async () => {
    child.kill("SIGKILL");
    await exited;
    rmSync(directory, { recursive: true, force: true });
  };
  let output = "";
  for await (const line of createInterface({ input: child.stdout })) {
    output += `${line}\n`;
    const url = /idb:\/\/[^\s'"]+/.exec(output)?.[0];
    const httpUrl = /https?:\/\/[\w.]+:\d+/.exec(output)?.[0];
    if (url && httpUrl) {
      child.stdout.resume();
      return { url, httpUrl, directory, stop };
    }
  }
  await stop();
  throw new Error(`idb dev did not start: ${output}`);
}

/** Returns a seeded generator of integers below its argument. */
export function random(seed) {
  let state = seed;
  return (limit) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return Math.floor((state / 2 ** 32) * limit);
  };
}

export async function collect(iterable, count = Infinity) {
  const values = [];
  for await (const value of iterable) {
    if (values.push(value) === count) break;
  }
  return values;
}
