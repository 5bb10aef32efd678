// The server side of the Next.js and React Router packages. `make test-all PARTS=starters` tests what needs Next.js itself.
// biome-ignore-all lint/correctness/noComponentHookFactories: each test defines its components once.
import assert from "node:assert/strict";
import { once } from "node:events";
import { cpSync, mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { createElement as h } from "react";
import { createMemoryRouter, RouterProvider, useLoaderData } from "react-router";
import { ConflictError, NotFoundError } from "../dist/index.js";
import { collectionTag, documentTags, revalidateOnChange, serveRevalidation } from "../dist/next/revalidation.js";
import { DatabaseProvider } from "../dist/react/index.js";
import * as router from "../dist/react-router/index.js";
import { createRoot, until, window } from "./dom.js";
import { startNode } from "./support.js";

let node;
let db;

before(async () => {
  node = await startNode();
  db = router.sharedClient(node.url);
});

after(async () => {
  await db.close();
  await node.stop();
});

test("a second copy of the package shares the client, its values and its errors", async (t) => {
  const copy = mkdtempSync(join(tmpdir(), "idb-copy-"));
  t.after(() => rmSync(copy, { recursive: true }));
  for (const name of ["dist", "package.json"]) cpSync(name, join(copy, name), { recursive: true });
  const reloaded = await import(join(copy, "dist/index.js"));
  const { sharedClient } = await import(join(copy, "dist/server/shared-client.js"));
  assert.equal(sharedClient(node.url), db);

  const prices = db.collection("prices");
  await prices.put("a", { price: new reloaded.Decimal("1.10") });
  assert.equal(await prices.count({ price: { $type: "decimal" } }), 1);
  const error = await prices.put("a", {}, { ifVersion: 9 }).catch((cause) => cause);
  class Mine extends ConflictError {}
  const classes = [reloaded.ConflictError, reloaded.IdbError, ConflictError, NotFoundError, Mine];
  assert.deepEqual(
    classes.map((type) => error instanceof type),
    [true, true, true, false, false],
  );
});

test("changes expire their tags, and a failed request expires all", async (t) => {
  const expired = new Set();
  let secret = "s";
  const server = createServer(async (incoming, outgoing) => {
    const request = new Request(url, { method: "POST", headers: incoming.headers, body: await text(incoming) });
    outgoing.writeHead((await serveRevalidation(request, secret, (tag) => expired.add(tag))).status).end();
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const url = `http://127.0.0.1:${server.address().port}/`;
  const stop = new AbortController();
  const errors = [];
  const onError = (error) => errors.push(error);
  const running = revalidateOnChange(db, { collections: ["posts"], url, secret, signal: stop.signal, onError });
  t.after(async () => {
    stop.abort();
    await running;
    server.close();
  });
  async function expires(...tags) {
    await until(() => assert.deepEqual(expired, new Set([collectionTag("posts"), ...tags])));
    expired.clear();
  }
  const [one, all] = documentTags("posts", "a, b");
  await db.createCollection("posts");
  await db.collection("posts").put("first", {});
  await until(() => assert.ok(expired.has(all)));
  await db.collection("posts").put("last", {});
  await until(() => assert.ok(expired.has(documentTags("posts", "last")[0])));
  expired.clear();

  await db.collection("posts").put("a, b", {});
  await expires(one);

  errors.length = 0;
  secret = "other";
  await db.collection("posts").delete("a, b");
  await until(() => assert.match(errors[0].message, /status 401/));
  assert.equal(expired.size, 0);
  secret = "s";
  await expires(all);

  const bad = await fetch(url, { method: "POST", headers: { authorization: "Bearer s" }, body: "[1]" });
  assert.equal(bad.status, 400);
  assert.equal(documentTags("posts", "ü".repeat(200))[0].length, 256);
});

test("the commit cookie makes a stale read see the user's write", async () => {
  const notes = db.collection("notes");
  const request = (cookie) => new Request("http://localhost/", { headers: { cookie: `a=b; ${cookie}` } });
  const write = await notes.put("n", { text: "mine" });
  const notBefore = router.lastCommit(request(router.committed(write).init.headers["Set-Cookie"].split(";")[0]));
  assert.equal(notBefore, write.time);
  assert.equal((await notes.findOne({}, { level: "stale", notBefore })).text, "mine");
  for (const value of ["", "x", "-1", "9".repeat(19), "1".repeat(30)]) {
    assert.equal(router.lastCommit(request(`idb-commit=${value}`)), undefined, value);
  }
});

test("sessions are stored, expire, and are destroyed", async () => {
  const storage = router.createDatabaseSessionStorage(db, { cookie: { name: "s", secrets: ["k"], maxAge: 60 } });
  await storage.destroySession(await storage.getSession());
  const session = await storage.getSession();
  session.set("user.name", { since: new Date(5) });
  session.flash("note", "hello");
  const cookie = await storage.commitSession(session);
  const again = await storage.getSession(cookie);
  assert.deepEqual([again.get("user.name"), again.get("note")], [{ since: new Date(5) }, "hello"]);
  await storage.commitSession(again);
  assert.deepEqual(Object.keys((await storage.getSession(cookie)).data), ["user.name"]);

  await storage.commitSession(again, { expires: new Date(Date.now() - 1) });
  assert.deepEqual((await storage.getSession(cookie)).data, {});
  await storage.destroySession(again);
  await storage.destroySession(again);
  assert.equal(await db.collection("sessions").count(), 0);
});

test("loaders run again when a query changes, and only then", async (t) => {
  const orders = db.collection("orders");
  await orders.put("a", { open: true });
  let loads = 0;
  async function loader({ request }) {
    loads++;
    const open = await router.loadQuery(db, request, { collection: "orders", filter: { open: true } });
    return { open, count: await orders.count() };
  }
  function Component() {
    const { open, count } = useLoaderData();
    router.useRevalidateOnChange(open);
    return `${count} orders`;
  }
  const container = window.document.createElement("div");
  const root = createRoot(container);
  t.after(() => root.unmount());
  const routes = createMemoryRouter([{ path: "/", loader, Component, HydrateFallback: () => null }]);
  root.render(h(DatabaseProvider, { client: db }, h(RouterProvider, { router: routes })));
  await until(() => assert.equal(container.textContent, "1 orders"));
  await orders.put("b", { open: false });
  await orders.put("c", { open: true });
  await until(() => assert.equal(container.textContent, "3 orders"));
  assert.equal(loads, 2);
});

test("clients are shared only among equal credentials, and their number is bounded", async (t) => {
  const url = "idb://127.0.0.1:1"; // Nothing connects before its first use.
  const clients = new Set();
  t.after(() => Promise.all([...clients].map((client) => client.close())));
  const secret = (token) => () => token;
  const all = [undefined, { token: "ada" }, { token: "bob" }, { token: secret("ada") }, { token: secret("bob") }];
  all.push({ user: "ada", password: "a" }, { user: "bob", password: "a" }, { user: "bob", password: "b" });
  all.push({ tls: { cert: "ada" } }, { tls: { cert: "bob" } });
  for (const options of [...all, ...all]) clients.add(router.sharedClient(url, options && { ...options }));
  assert.equal(clients.size, all.length);
  assert.throws(() => {
    for (let i = 0; i < 100; i++) clients.add(router.sharedClient(url, { token: String(i) }));
  }, /create a Client/);
});
