// What the conformance suite does not cover, against real nodes.

import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import net from "node:net";
import { posix } from "node:path";
import { after, test } from "node:test";
import { inspect } from "node:util";
import {
  BulkWriteError,
  Client,
  Code,
  connect,
  Decimal,
  fromExtendedJson,
  OutcomeUnknownError,
  toExtendedJson,
} from "impossibledb";
import { collect, IDB, programOf, run, startNode } from "./support.js";

const node = await startNode();
const db = await connect(node.url);
after(async () => {
  await db.close();
  await node.stop();
});

const ids = (documents) => documents.map(({ _id }) => _id);
const puts = (count, document) =>
  Array.from({ length: count }, (_, n) => ({ op: "put", id: `d${n}`, document: { n, ...document } }));

/** Returns a client behind a proxy, which can discard responses and close connections. */
async function proxied(t) {
  const sockets = new Set();
  const proxy = { muted: false, cut: () => [...sockets].map((socket) => socket.destroy()) };
  const server = net.createServer((client) => {
    const upstream = net.connect(new URL(node.httpUrl).port, "127.0.0.1");
    for (const socket of [client, upstream]) sockets.add(socket.on("error", () => {}));
    client.pipe(upstream).on("data", (data) => proxy.muted || client.write(data));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  // Over HTTP the client does not discover the node's own address.
  proxy.db = await connect(`http://127.0.0.1:${server.address().port}`);
  t.after(async () => {
    await proxy.db.close();
    proxy.cut();
    server.close();
  });
  return proxy;
}

test("the guide compiles and prints what it says", () => runGuide("sdk-typescript.md"));
test("so does the guide of field encryption", () => runGuide("field-encryption.md"));

async function runGuide(page) {
  const program = programOf(`../../docs/${page}`);
  mkdirSync("build/guide", { recursive: true });
  writeFileSync("build/guide/guide.ts", program);
  const compilerOptions = { rootDir: ".", outDir: "." };
  writeFileSync(
    "build/guide/tsconfig.json",
    JSON.stringify({ extends: "../../tsconfig.json", compilerOptions, files: ["guide.ts"], include: [] }),
  );
  await run("tsc", ["-p", "build/guide"]).catch((error) => assert.fail(error.stdout));
  const { stdout } = await run("node", ["build/guide/guide.js"], {
    env: { ...process.env, IDB_URL: node.url, NO_COLOR: "1" },
  });
  for (const [, line] of program.matchAll(/\/\/ Output: (.*)/g))
    assert.ok(stdout.split("\n").includes(line), `${line} in ${stdout}`);
}

test("a document can be written back as it was read", async () => {
  const c = db.collection("back");
  const { id, document, created } = await c.insert({ $_version: "2.1", big: 5n }, { returnDocument: true });
  assert.deepEqual([created, document.$_version, document._version, document.big], [true, "2.1", 1, 5]);
  assert.deepEqual(await c.get(id), document);
  const typed = await connect(node.url, { useBigInt64: true });
  assert.equal((await typed.collection("back").get(id)).big, 5n);
  await typed.close();
  await c.put(id, document, { ifVersion: document._version });
  await assert.rejects(c.put(id, {}, { ifVersion: 1 }), { name: "ConflictError", code: 300, version: 2 });
  await c.delete(id);
  await assert.rejects(c.put(id, {}, { ifExists: true }), { name: "NotFoundError" });
  await c.restore(id, 1);
  assert.equal((await c.get(id)).$_version, "2.1");
});

test("bad input fails before anything is written", async () => {
  const c = db.collection("bad");
  await c.put("a", { owner: "ada" });
  for (const [call, code] of [
    [() => c.put("a", { _id: "b" }), 104],
    [() => c.put("a", { _version: "x" }), 102],
    [() => c.put("a", [1]), 102],
    [() => c.put("\ud800", {}), 100],
    [() => c.put("a", {}, { ifVersion: 0 }), 100],
    [() => c.put("a", {}, { ifVersion: 1.5 }), 100],
    [() => c.put("a", { text: "x".repeat(21 << 20) }), 402],
    [() => c.get(undefined), 104],
    [() => c.deleteMany({ owner: undefined }), 110],
    [() => c.deleteMany(), 110],
    [() => c.deleteMany({}, { limit: 0 }), 100],
    [() => c.find({}, { limit: -1 }).toArray(), 100],
    [() => c.count({}, { level: "eventual" }), 100],
    [() => c.watch({ resumeToken: "!" }), 106],
  ]) {
    await assert.rejects(call, { name: "InvalidRequestError", code }, String(call));
  }
  assert.equal((await c.get("a"))._version, 1);
});

test("a missing collection is empty, and a dropped one is created again", async () => {
  const c = db.collection("dropped");
  const reads = [
    c.get("a"),
    c.count(),
    c.find().toArray(),
    c.distinct("a"),
    c.aggregate([]).toArray(),
    collect(c.history("a")),
  ];
  assert.deepEqual(await Promise.all(reads), [null, 0, [], [], [], []]);
  await c.put("a", {});
  await run(IDB, ["collection", "drop", "dropped", "--yes", "--addr", node.url], { env: {} });
  await assert.rejects(c.delete("a"), { code: Code.CollectionNotFound });
  await db.createCollection("dropped", { separator: "/", retentionSeconds: Infinity, unique: [["email"]] });
  await c.put("b", { email: "x" });
  await assert.rejects(c.put("c", { email: "x" }), { code: Code.DuplicateValue });
  await db.dropCollection("dropped");
  assert.ok(!(await db.listCollections()).includes("dropped"));
  assert.equal((await c.put("a", {})).created, true);
});

test("bulks, cursors and concurrent calls beyond one batch", async () => {
  const c = db.collection("many");
  const written = await c.bulkWrite(puts(1500));
  const all = written.map(({ id }) => id);
  assert.deepEqual(ids(await c.getMany(all)), all);
  assert.deepEqual(ids(await Promise.all(all.map((id) => c.get(id)))), all);
  const page = { sort: { n: 1 }, skip: 10, limit: 250, batchSize: 100 };
  assert.deepEqual(ids(await c.find({}, page).toArray()), all.slice(10, 260));

  const { time } = await c.put("last", { n: -1 });
  const stale = await c.find({}, { level: "stale", notBefore: time }).snapshot();
  assert.ok(stale.time >= time);
  assert.equal(stale.documents.length, 1501);

  const error = await c
    .bulkWrite([
      { op: "delete", id: "last" },
      { op: "delete", id: "none" },
    ])
    .catch((e) => e);
  assert.ok(error instanceof BulkWriteError);
  assert.deepEqual([error.code, error.results[0].version, error.results[1].code], [Code.NotFound, 2, Code.NotFound]);
});

test("large documents that exceed one response together", async () => {
  const c = db.collection("large");
  await c.bulkWrite(puts(3, { text: "x".repeat(8 << 20) }));
  assert.deepEqual(
    (await c.getMany(["d0", "none", "d1", "d2"])).map((d) => d?.text.length),
    [8 << 20, undefined, 8 << 20, 8 << 20],
  );
});

test("a get at a time in the near future waits for it", async () => {
  const c = db.collection("soon");
  await c.put("a", {});
  await c.get("a");
  const at = new Date(Date.now() + 300);
  await c.get("a", { at });
  assert.ok(Date.now() >= at.getTime() - 5);
});

test("an update whose operators are all undefined replaces nothing", async () => {
  const c = db.collection("undefined-operators");
  await c.put("a", { n: 1 });
  await assert.rejects(c.findOneAndUpdate({}, { $set: undefined }), { code: Code.BadUpdate });
  await c.findOneAndUpdate({}, { $set: undefined, $inc: { n: 1 } });
  assert.equal((await c.get("a")).n, 2);
});

test("writes by filter and pipelines", async () => {
  const c = db.collection("filtered");
  const { upsertedId } = await c.updateMany({ n: 1 }, { $set: { list: [1, 5] } }, { upsert: true });
  const options = { arrayFilters: [{ x: { $gt: 2 } }], returnDocument: "after" };
  const updated = await c.findOneAndUpdate({ n: 1 }, { $inc: { "list.$[x]": 1 } }, options);
  assert.deepEqual([updated._id, updated.list], [upsertedId, [1, 6]]);
  assert.deepEqual(await c.distinct("list"), [1, 6]);
  assert.deepEqual(await c.findOne({}, { projection: { _id: 0, n: 1 } }), { n: 1 });
  await c.aggregate([{ $set: { _id: new Decimal("-0.1") } }, { $merge: "merged" }]).toArray();
  assert.equal(String((await db.collection("merged").findOne())._id), "-0.1");
  assert.equal((await c.findOneAndDelete({}))._id, upsertedId);
  assert.equal(await c.findOneAndDelete({}), null);
});

test("an index that cannot be built fails", async () => {
  const c = db.collection("indexed");
  await c.bulkWrite(puts(2, { same: 1 }));
  await assert.rejects(c.createIndex({ same: 1 }, { unique: true }), { code: Code.DuplicateValue });
  const name = await c.createIndex({ n: -1 }, { partialFilter: { same: 1 } });
  assert.deepEqual((await c.indexes()).at(-1), { name, keys: { n: -1 }, unique: false, ready: true });
});

test("concurrent transactions retry, and a failed write cannot be ignored", async () => {
  await db.collection("tx").put("a", { n: 0 });
  const increment = async (tx) => {
    const c = tx.collection("tx");
    const [{ n }] = await Promise.all([c.get("a"), c.get("b")]);
    await c.put("a", { n: n + 1 });
    return tx;
  };
  const done = await Promise.all(Array.from({ length: 6 }, () => db.transaction(increment)));
  assert.equal(new Set(done.map((tx) => tx.commitTime)).size, 6);
  await assert.rejects(done[0].collection("tx").get("a"), /has ended/);
  const ignoring = async (tx) => {
    await increment(tx);
    await tx
      .collection("tx")
      .update("a", { $nothing: {} })
      .catch(() => {});
  };
  await assert.rejects(db.transaction(ignoring), { name: "InvalidRequestError" });
  assert.equal((await db.collection("tx").get("a")).n, 6);
  const past = await db.transaction((tx) => tx.collection("tx").get("a"), { at: done[0].commitTime });
  assert.equal(past._version, past.n + 1);
});

test("an aborted write has an unknown outcome once it was sent, and a retry applies it once", async (t) => {
  const proxy = await proxied(t);
  const c = proxy.db.collection("aborted");
  await c.put("a", { n: 0 });
  const inc = { $inc: { n: 1 } };
  await assert.rejects(c.update("a", inc, { signal: AbortSignal.abort() }), { name: "AbortError" });
  const inTransaction = async (tx) => {
    await tx.collection("aborted").update("a", inc);
    proxy.muted = true;
  };
  const calls = [
    (signal) => c.update("a", inc, { signal }),
    (signal) => c.updateMany({}, inc, { signal }),
    (signal) => proxy.db.transaction(inTransaction, { signal }),
  ];
  for (const [i, call] of calls.entries()) {
    const feed = await db.collection("aborted").watch();
    const controller = new AbortController();
    proxy.muted = i < 2;
    const outcome = call(controller.signal).catch((error) => error);
    await collect(feed, 1);
    controller.abort();
    const error = await outcome;
    assert.ok(error instanceof OutcomeUnknownError, String(error));
    proxy.muted = false;
    proxy.cut();
    await error.retry();
    assert.equal((await c.get("a")).n, i + 1);
  }
});

test("a rejection that is not recorded leaves a write by filter in doubt", async (t) => {
  const proxy = await proxied(t);
  await db.createCollection("doubted", { unique: [["n"]] });
  const c = proxy.db.collection("doubted");
  await c.bulkWrite(puts(2));
  const collide = (options) => c.updateMany({}, { $set: { n: 7 } }, options).catch((error) => error);
  const { code } = await collide();
  assert.ok(code > Code.VersionConflict && code < 400, String(code));
  proxy.muted = true;
  const error = await collide({ timeoutMs: 200 });
  proxy.muted = false;
  proxy.cut();
  await assert.rejects(error.retry(), OutcomeUnknownError);
});

test("a feed resumes from a token, and ends with its signal", async () => {
  const c = db.collection("fed");
  const feed = await c.watch();
  for (const n of [1, 2, 3]) await c.put("a", { n });
  const seen = await collect(feed, 2);
  assert.deepEqual(
    seen.map(({ type }) => type),
    ["create", "insert"],
  );
  const controller = new AbortController();
  const resumed = await c.watch({ resumeToken: feed.resumeToken, signal: controller.signal });
  assert.deepEqual(
    (await collect(resumed, 2)).map(({ document }) => document.n),
    [2, 3],
  );
  const waiting = collect(resumed);
  controller.abort();
  await assert.rejects(waiting, { name: "AbortError" });
});

test("live queries advance together, and resume after a lost connection", async (t) => {
  const proxy = await proxied(t);
  const c = db.collection("live");
  await c.bulkWrite(puts(3));
  const initial = fromExtendedJson(toExtendedJson(await c.live({}, { sort: { n: 1 } }).ready()));
  const list = proxy.db.collection("live").live({}, { sort: { n: 1 }, initial });
  const sums = proxy.db.collection("live").liveGroups({}, { _id: null, n: { $sum: "$n" } });
  const totals = [];
  t.after(list.subscribe(() => {}));
  t.after(
    sums.subscribe(() =>
      totals.push([sums.current.documents[0].n, list.current.documents.reduce((sum, { n }) => sum + n, 0)]),
    ),
  );
  assert.equal((await list.ready()).documents, initial.documents);
  await sums.ready();

  proxy.cut();
  await db.transaction(async (tx) => {
    await tx.collection("live").update("d0", { $inc: { n: 10 } });
    await tx.collection("live").delete("d1");
  });
  const { documents } = await list.ready({ notBefore: db.lastCommitTime });
  assert.deepEqual(ids(documents), ["d2", "d0"]);
  assert.equal(documents[0], initial.documents[2]);
  assert.deepEqual([...new Set(totals.map(String))], ["3,3", "12,12"]);

  const { time } = await db.collection("elsewhere").put("a", {});
  assert.equal((await list.ready({ notBefore: time })).documents, documents);
  await assert.rejects(list.ready({ notBefore: time * 2n }), { code: Code.FutureTime });
  await assert.rejects(
    proxy.db
      .collection("live")
      .live({ n: { $nothing: 1 } })
      .ready(),
    { code: Code.BadQuery },
  );
  assert.equal(list.error, undefined);
  const waiting = collect(list);
  await proxy.db.close();
  await assert.rejects(waiting, /the client is closed/);
});

test("event streams are followed in commit order", async () => {
  const streams = db.streams("events");
  await streams.create();
  await streams.append(
    "a",
    Array.from({ length: 600 }, (_, n) => ({ type: "t", data: { n } })),
  );
  const events = await collect(streams.read("a", { reverse: true }));
  assert.deepEqual([events.length, events[0].version, events[0].data], [600, 600, { n: 599 }]);
  const next = collect(streams.readAll({ after: events[0].position, follow: true }), 1);
  await streams.append("b", [{ type: "u", data: {}, metadata: { by: "ada" } }]);
  assert.deepEqual(
    (await next).map(({ stream, metadata }) => [stream, metadata]),
    [["b", { by: "ada" }]],
  );
});

test("the fetch transport", async () => {
  const client = new Client(node.httpUrl, { transport: "fetch" });
  const states = [];
  client.onStateChange(() => states.push(client.state));
  const c = client.collection("fetched");
  await Promise.all([c.put("a", { n: 1 }), c.put("b", { n: 2 })]);
  assert.deepEqual(ids(await c.find().toArray()), ["a", "b"]);
  await assert.rejects(
    client.transaction(() => {}),
    { code: Code.Unsupported },
  );
  await assert.rejects(c.live().ready(), { code: Code.Unsupported });
  await client.close();
  assert.deepEqual(states, ["connecting", "connected", "closed"]);
});

test("the browser build imports nothing from Node", async () => {
  const program = `import { Client } from "impossibledb"; new Client("idb://127.0.0.1")`;
  await assert.rejects(run("node", ["--conditions=browser", "--input-type=module", "-e", program]), /has no TCP/);
  const files = new Set(["index.js", "platform-web.js"]);
  for (const file of files) {
    for (const [, path] of readFileSync(`dist/${file}`, "utf8").matchAll(/^(?:import|export) .*from "(.*)";$/gm)) {
      if (path === "#platform") continue;
      assert.match(path, /^\.\.?\//, `${file} imports ${path}`);
      files.add(posix.join(posix.dirname(file), path));
    }
  }
  assert.ok(files.has("cluster.js"));
});

test("one live query over the limit does not end the others", async (t) => {
  const client = new Client(node.httpUrl);
  t.after(() => client.close());
  const queries = Array.from({ length: 10_001 }, () => client.collection("crowded").live());
  for (const query of queries) query.subscribe(() => {});
  await assert.rejects(queries.at(-1).ready(), { code: Code.TooManyItems });
  const { time } = await db.collection("crowded").put("a", {});
  assert.deepEqual(ids((await queries[0].ready({ notBefore: time })).documents), ["a"]);
  assert.equal(queries.filter((query) => query.error).length, 1);
});

test("a transaction whose pipeline reads a view runs again if the view is dropped", async () => {
  await db.collection("viewed").put("a", {});
  await run(IDB, ["view", "create", "aview", "viewed", "[]", "--addr", node.url]);
  const counts = [];
  await db.transaction(async (tx) => {
    counts.push((await tx.collection("aview").aggregate([]).toArray()).length);
    if (counts.length === 1) await run(IDB, ["view", "drop", "aview", "--addr", node.url]);
    await tx.collection("viewed").put("b", {});
  });
  assert.deepEqual(counts, [1, 0]);
});

// This test comes last, because the cluster then requires a login.
test("passwords and tokens", async () => {
  const cli = (...args) => run(IDB, [...args, "--addr", node.url], { env });
  const file = `${node.directory}/password`;
  const env = {};
  writeFileSync(file, "pa\u00adss wörd Ⅸ, long enough\r\n");
  await cli("user", "create", "ada", "--role", "admin", "--password-file", file);
  Object.assign(env, { IDB_USER: "ada", IDB_PASSWORD_FILE: file });
  const key = (await cli("key", "create", "app", "--role", "reader")).stdout.trim();
  for (const [url, options] of [
    [`${node.url.replace("//", "//ada@")}?password_file=${file}`, {}],
    [node.httpUrl, { user: "ada", password: async () => "pass wörd IX, long enough" }],
    [node.httpUrl, { token: () => key }],
    [node.httpUrl, { token: key, transport: "fetch" }],
  ]) {
    const client = await connect(url, options);
    assert.equal(await client.collection("fetched").count(), 2);
    assert.ok(!inspect(client, { depth: 4 }).includes(key));
    await client.close();
  }
  const calls = new EventEmitter();
  const renewal = once(calls, "2");
  let count = 0;
  const token = async () => {
    calls.emit(String(++count));
    return count > 1 ? key : (await cli("key", "create", "brief", "--role", "reader", "--expires", "3s")).stdout.trim();
  };
  const renewing = await connect(node.url, { token, connectTimeoutMs: 30_000 });
  await renewal;
  await cli("key", "revoke", "brief");
  assert.equal(await renewing.collection("fetched").count(), 2);
  await renewing.close();
  for (const transport of ["websocket", "fetch"]) {
    await assert.rejects(connect(node.httpUrl, { token: `${key}x`, transport }), { name: "AuthError", code: 141 });
  }
});
