import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { promisify } from "node:util";
import { startTestServer } from "../dist/testing.js";

export const IDB = resolve(process.env.IDB ?? "../../bin/idb");

/** Starts `idb dev` on free ports. `url` is its native address, and `httpUrl` that of its first HTTP port. */
export function startNode(...flags) {
  return startTestServer({ binary: IDB, flags: ["--shards=3", ...flags] });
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
