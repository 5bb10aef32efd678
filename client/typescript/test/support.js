import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { PassThrough } from "node:stream";
import { promisify } from "node:util";

export const IDB = resolve(process.env.IDB ?? "../../bin/idb");

/** Starts `idb dev` on free ports. `url` is its native address, and `httpUrl` that of its first HTTP port. */
export async function startNode(...flags) {
  const directory = mkdtempSync(join(tmpdir(), "idb-test-"));
  const child = spawn(IDB, ["dev", "--shards=3", "--port", "0", "--data", directory, ...flags], {
    env: {},
    stdio: ["ignore", "pipe", "pipe"],
  });
  await once(child, "spawn");
  const exited = once(child, "exit");
  const stop = async () => {
    child.kill("SIGKILL");
    await exited;
    rmSync(directory, { recursive: true, force: true });
  };
  let output = "";
  for await (const line of createInterface({ input: child.stderr.pipe(child.stdout.pipe(new PassThrough())) })) {
    output += `${line}\n`;
    const addresses = /clients connect to (\S+)/.exec(output)?.[1];
    const httpUrl = /https?:\/\/[\w.]+:\d+/.exec(output)?.[0];
    if (addresses && httpUrl) return { url: `idb://${addresses}`, httpUrl, directory, stop };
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

export const run = promisify(execFile);

/** Returns the TypeScript blocks of a Markdown file as one program. */
export function programOf(path) {
  return [...readFileSync(path, "utf8").matchAll(/^```ts\n(.*?)^```/gms)].map(([, code]) => code).join("\n");
}
