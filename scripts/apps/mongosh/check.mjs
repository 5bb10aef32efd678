// mongosh: the shell's helpers for collections, users, statistics and the cluster, in one session.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { assert, done, killNode, step, uri } from "../steps.mjs";

// Each expression must be true.
const before = [
  "db.c.insertMany([{ _id: 2, a: 1 }, { _id: 1, a: 2 }]).acknowledged",
  "db.c.createIndex({ a: 1 }) === 'a_1'",
  "db.c.find({ a: 1 }).explain('executionStats').executionStats.nReturned == 1",
  "db.c.stats().count === 2",
  "db.stats().objects == 2",
  "db.c.totalIndexSize() >= 0",
  "db.c.dataSize() > 0",
  "db.c.isCapped() === false",
  "db.c.validate().valid",
  "db.c.hideIndex('a_1').hidden_new",
  "db.getCollectionInfos()[0].name === 'c'",
  "db.getMongo().getDBNames().includes(db.getName())",
];
const after = [
  "parseInt(db.version()) >= 7",
  "db.getUsers().users.some((user) => user.user === 'mongosh')",
  "db.getRoles({ showBuiltinRoles: true }).roles.some((role) => role.role === 'readWrite')",
  "db.printCollectionStats() !== undefined",
  "db.getProfilingStatus().was === 0",
  "db.c.latencyStats()[0].latencyStats.reads !== undefined",
  "Array.isArray(db.c.getPlanCache().list())",
  "db.c.find().sort({ $natural: -1 }).next().a === 2",
  "db.c.renameCollection('d').ok === 1",
  "db.dropDatabase().ok === 1",
  // The rest needs an administrator.
  "(db = connect(process.env.ADMIN_URI)).getName() === 'admin'",
  "Array.isArray(db.currentOp().inprog)",
  "db.serverStatus().connections.current > 0",
  "db.hello().setName ? rs.status().members.some((m) => m.stateStr === 'PRIMARY') : sh.status() !== undefined",
];

const home = mkdtempSync(`${tmpdir()}/mongosh`);
mkdirSync(`${home}/.mongodb/mongosh`, { recursive: true });
const config = { enableTelemetry: false, updateURL: "", snippetIndexSourceURLs: "", snippetAutoload: false };
writeFileSync(`${home}/.mongodb/mongosh/config`, JSON.stringify(config));
const shell = spawn("node_modules/.bin/mongosh", [uri, "--quiet"], {
  stdio: ["pipe", "pipe", "inherit"],
  env: { ...process.env, HOME: home, MONGOSH_FORCE_DISABLE_TELEMETRY_FOR_TESTING: "1" },
});
const lines = createInterface(shell.stdout)[Symbol.asyncIterator]();

async function holds(expression) {
  shell.stdin.write(`try { print("result:", ${expression}) } catch (e) { print("result:", e.message) }\n`);
  for (let line = await lines.next(); !line.done; line = await lines.next()) {
    const result = line.value.match(/result: (.*)/);
    if (result) return assert.equal(result[1], "true");
  }
  assert.fail("mongosh exited");
}

for (const expression of before) await step(expression, () => holds(expression));
await killNode();
for (const expression of after) await step(expression, () => holds(expression));
shell.stdin.end();
if (shell.exitCode === null) await once(shell, "exit");
done();
