// Installs the package into empty directories, and runs the README's example there.

import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { after, test } from "node:test";
import { programOf, run, startNode } from "./support.js";

const root = mkdtempSync(join(tmpdir(), "idb-install-"));
const node = await startNode();
after(async () => {
  await node.stop();
  rmSync(root, { recursive: true });
});

async function installAndRun(name, ...source) {
  const cwd = join(root, name);
  mkdirSync(cwd);
  writeFileSync(join(cwd, "package.json"), '{"type": "module"}');
  writeFileSync(join(cwd, "example.js"), programOf("README.md"));
  await run("npm", ["install", "--no-audit", "--no-fund", ...source], { cwd });
  const { stdout } = await run("node", ["example.js"], {
    cwd,
    env: { ...process.env, IDB_URL: node.url, NO_COLOR: "1" },
  });
  assert.equal(stdout, "Ada 1\nbefore: 0\n");
}

test("from the tarball", async () => {
  const { name, version } = JSON.parse(readFileSync("package.json", "utf8"));
  await installAndRun("tarball", resolve(`../../dist/${name}-${version}.tgz`));
});

// npm cannot install a subdirectory of a git URL.
test("from a clone", async () => {
  await run("git", ["clone", "--quiet", "--depth=1", `file://${resolve("../..")}`, join(root, "idb")]);
  const path = join(root, "idb/client/typescript");
  await run("npm", ["ci", "--no-audit", "--no-fund", "--prefix", path]);
  await installAndRun("clone", "--install-links", path);
});
