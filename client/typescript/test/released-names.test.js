// Programs that were written against a release find its names. Types have no value at run time, so this
// reads the declaration files, which tsc writes with one member on a line.

import assert from "node:assert/strict";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";

const root = new URL("../", import.meta.url);
const formats = new URL("../../testdata/formats/", root);
const read = (url) => readFileSync(url, "utf8");
const declarationsOf = (path, base) => new URL(path.replace(/\.js$/, ".d.ts"), base);

/** The exports of a file, each with the file that declares it. */
function exportsOf(file) {
  const text = read(file);
  const all = [...text.matchAll(/^export (?:declare )?(?:abstract )?\w+ (\w+)/gm)].map((m) => [m[1], file]);
  for (const [, list, path] of text.matchAll(/^export (?:type )?(?:\*|\{(.*)\}) from "(.*)"/gm)) {
    const listed = list?.split(/\W+/);
    all.push(...exportsOf(declarationsOf(path, file)).filter(([name]) => listed?.includes(name) ?? true));
  }
  return all;
}

/** The public members of a class, an interface or an object that a file declares or imports, and of its bases. */
function membersOf(name, file) {
  const text = read(file);
  const [, path] = text.match(new RegExp(`^import .*\\b${name}\\b.* from "(\\..*)"`, "m")) ?? [];
  if (path) return membersOf(name, declarationsOf(path, file));
  const declaration = new RegExp(`^[a-z ]*(?:class|interface|const) ${name}\\b(.*)\\{\\n([^]*?)^\\}`, "m");
  const [, head = "", body = ""] = text.match(declaration) ?? [];
  const own = [...body.matchAll(/^ {4}(?:(?:static|readonly|abstract|get|set) )*(\w+)[?:(<]/gm)].map((m) => m[1]);
  const [, bases = ""] = head.replace(/<[^<>]*(<[^<>]*>[^<>]*)*>/g, "").match(/extends (.*)/) ?? [];
  return [...own, ...(bases.match(/\w+/g) ?? []).flatMap((base) => membersOf(base, file))];
}

test("the names of every release remain", () => {
  const names = new Set();
  for (const [entry, path] of Object.entries(JSON.parse(read(new URL("package.json", root))).exports)) {
    for (const [name, file] of exportsOf(declarationsOf(path, root))) {
      const qualified = `impossibledb${entry.slice(1)} ${name}`;
      names.add(qualified);
      for (const member of membersOf(name, file)) names.add(`${qualified}.${member}`);
    }
  }
  if (process.env.IDB_TEST_NAMES) writeFileSync(process.env.IDB_TEST_NAMES, `${[...names].sort().join("\n")}\n`);
  const lists = readdirSync(formats).filter((name) => name.startsWith("names-typescript-"));
  const released = lists.flatMap((name) => read(new URL(name, formats)).trim().split("\n"));
  assert.notEqual(released.length, 0);
  const missing = released.filter((name) => !names.has(name));
  assert.deepEqual(missing, []);
});
