// The hooks, rendered by React against a real node.
// biome-ignore-all lint/correctness/noComponentHookFactories: each test defines its components once.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { Component, createElement as h, StrictMode, Suspense } from "react";
import { renderToString } from "react-dom/server";
import { Client, Code, Decimal } from "../dist/index.js";
import * as idb from "../dist/react/index.js";
import { keyOf } from "../dist/react/query.js";
import { Store } from "../dist/react/store.js";
import { createRoot, hydrateRoot, until, window } from "./dom.js";
import { IDB, run, startNode } from "./support.js";

let node;
let db; // Another user, or the application's server.

before(async () => {
  node = await startNode();
  db = new Client(node.url);
});

after(async () => {
  await db.close();
  await node.stop();
});

const provide = (client, child) => h(StrictMode, null, h(idb.DatabaseProvider, { client }, child));
const show = (documents) => documents?.map((document) => `${document._id}=${document.n}`).join(" ") ?? "loading";

/** Renders with a client of its own, over a WebSocket. With `html`, it hydrates. */
function render(t, child, html, client = new Client(node.httpUrl)) {
  const container = window.document.createElement("div");
  const errors = [];
  const options = { onCaughtError() {}, onRecoverableError: (error) => errors.push(error) };
  container.innerHTML = html ?? "";
  const root = html ? hydrateRoot(container, provide(client, child), options) : createRoot(container, options);
  if (!html) root.render(provide(client, child));
  t.after(() => {
    root.unmount();
    return client.close();
  });
  return {
    client,
    errors,
    update: (next) => root.render(provide(client, next)),
    shows: (text) => until(() => assert.equal(container.textContent, text)),
  };
}

function gate() {
  let open;
  const opened = new Promise((resolve) => {
    open = resolve;
  });
  return { open, opened };
}

test("queries and documents follow the database and their arguments", async (t) => {
  const items = db.collection("follow");
  await items.put("a", { n: 1 });
  function View({ min }) {
    const { data } = idb.useQuery({ collection: "follow", filter: { n: { $gte: min } }, sort: { n: -1 } });
    const b = idb.useDocument("follow", "b").data;
    return `${show(data)}, b: ${b === null ? null : b?.n}, ${idb.useConnectionState()}`;
  }
  const view = render(t, h(View, { min: 0 }));
  await view.shows("a=1, b: null, connected");
  await items.put("b", { n: 2 });
  await view.shows("b=2 a=1, b: 2, connected");
  view.update(h(View, { min: 2 }));
  await view.shows("b=2, b: 2, connected");
  await items.delete("b");
  await view.shows(", b: null, connected");
});

test("no render shows a part of a transaction", async (t) => {
  const sums = new Set();
  await db.collection("left").put("x", { n: 0 });
  await db.collection("right").put("x", { n: 0 });
  function View() {
    const [left, right] = [idb.useDocument("left", "x").data, idb.useDocument("right", "x").data];
    if (left && right) sums.add(left.n + right.n);
    return `${left?.n}`;
  }
  const view = render(t, h(View));
  for (let n = 1; n <= 5; n++) {
    await db.transaction(async (tx) => {
      await tx.collection("left").put("x", { n });
      await tx.collection("right").put("x", { n: -n });
    });
    await view.shows(`${n}`);
  }
  assert.deepEqual([...sums], [0]);
});

test("Suspense shows the fallback, and errors reach the boundary", async (t) => {
  class Boundary extends Component {
    state = {};
    static getDerivedStateFromError = (error) => ({ error });
    render = () => (this.state.error ? `failed: ${this.state.error.code}` : this.props.children);
  }
  let waited = false;
  function Fallback() {
    waited = true;
    return "waiting";
  }
  const View = ({ filter }) => show(idb.useSuspenseQuery({ collection: "suspense", filter }));
  const page = (filter) => h(Boundary, null, h(Suspense, { fallback: h(Fallback) }, h(View, { filter })));
  await db.collection("suspense").put("a", { n: 1 });
  const view = render(t, page({}));
  await view.shows("a=1");
  assert.ok(waited);
  view.update(page({ n: { $nope: 1 } }));
  await view.shows(`failed: ${Code.BadQuery}`);
});

test("a preloaded result is rendered on the server, hydrated, and continued with patches", async (t) => {
  const prices = db.collection("prices");
  await prices.put("a", { n: new Decimal("1.10") });
  await prices.put("b", { n: 2n ** 60n });
  const preloaded = JSON.parse(JSON.stringify(await idb.preload(db, { collection: "prices" })));
  const seen = [];
  function View() {
    seen.push(idb.useSuspenseQuery(preloaded));
    return show(seen.at(-1));
  }
  const unused = new Client(node.url);
  const html = renderToString(provide(unused, h(View)));
  assert.equal(html, `a=1.10 b=${2n ** 60n}`);
  assert.equal(unused.state, "idle");

  await prices.put("b", { n: 3 });
  const view = render(t, h(View), html);
  await view.shows("a=1.10 b=3");
  assert.deepEqual(view.errors, []);
  const hydrated = seen.findLast((documents) => documents[1].n !== 3);
  assert.equal(seen.at(-1)[0], hydrated[0], "an unchanged document is not sent again");

  const edge = new Client(node.httpUrl, { transport: "fetch" });
  t.after(() => edge.close());
  assert.match((await idb.preload(edge, { collection: "prices" })).result, /1\.10/);
});

/** Renders a counter whose mutation adds `by` optimistically and then calls `write`. */
async function counter(t, collection) {
  await db.collection(collection).put("c", { n: 0 });
  const query = idb.documentQuery(collection, "c");
  const seen = [];
  let mutation;
  function View() {
    const { data } = idb.useQuery(query);
    mutation = idb.useMutation((_by, write) => write(), {
      optimistic: (cache, by) => cache.update(query, (all) => all.map((one) => ({ ...one, n: one.n + by }))),
    });
    if (data && seen.at(-1) !== data[0].n) seen.push(data[0].n);
    return [show(data), mutation.isPending && " pending", mutation.error && ` ${mutation.error.code}`];
  }
  const view = render(t, h(View));
  await view.shows("c=0");
  const increment = (n, options) => db.collection(collection).update("c", { $inc: { n } }, options);
  // Waits until the view's client has received a write.
  const delivered = (write) => view.client.collection(collection).live().ready({ notBefore: write.time });
  return { ...view, seen, increment, delivered, mutate: (...args) => mutation.mutateAsync(...args) };
}

test("an optimistic update is shown once, whether the result or the response arrives first", async (t) => {
  const view = await counter(t, "optimistic");
  const [response, written] = [gate(), gate()];
  const slow = view.mutate(1, async () => {
    const write = await view.increment(1);
    await view.delivered(write);
    written.open();
    await response.opened;
    return write;
  });
  await written.opened;
  await view.shows("c=1 pending");
  await view.mutate(10, () => view.increment(10));
  response.open();
  await slow;
  await view.mutate(100, () => view.increment(100));
  await view.increment(1000);
  await view.shows("c=1111");
  assert.deepEqual(view.seen, [0, 1, 11, 111, 1111]);
});

test("an optimistic update ends when the write fails or changes nothing", async (t) => {
  const view = await counter(t, "rollback");
  const start = gate();
  const failing = view.mutate(5, () => start.opened.then(() => view.increment(5, { ifVersion: 99 })));
  await view.shows("c=5 pending");
  await view.increment(1);
  start.open();
  await assert.rejects(failing, { code: Code.VersionConflict });
  await view.shows(`c=1 ${Code.VersionConflict}`);

  await view.mutate(7, () => db.collection("elsewhere").put("x", {}));
  await view.shows("c=1");
  assert.ok(view.seen.includes(8));
});

test("an undefined condition is an error until it has a value", async (t) => {
  const notes = db.collection("owned");
  await notes.put("a", { owner: "ada", n: 1 });
  await notes.put("b", { owner: "bob", n: 2 });
  function View({ owner, id }) {
    const plain = idb.useQuery({ collection: "owned", filter: { owner } });
    const nested = idb.useQuery({ collection: "owned", filter: { $or: [{ owner }] } });
    const one = idb.useDocument("owned", id);
    return `${[plain, nested].map(({ data, error }) => error?.code ?? show(data))},${one.error?.code ?? one.data?.n}`;
  }
  const view = render(t, h(View, {}));
  await view.shows(`${Code.BadQuery},${Code.BadQuery},${Code.BadQuery}`);
  view.update(h(View, { owner: "ada", id: "a" }));
  await view.shows("a=1,a=1,1");

  const query = { collection: "owned", filter: { owner: undefined } };
  const Suspending = () => show(idb.useSuspenseQuery(query));
  assert.throws(() => renderToString(provide(db, h(Suspending))), { code: Code.BadQuery });
  await assert.rejects(idb.preload(db, query), { code: Code.BadQuery });
});

test("updateMany rejects a replacement, also in a transaction", async () => {
  const users = db.collection("replaced");
  await users.put("a", { n: 1 });
  await assert.rejects(users.updateMany({}, {}), { code: Code.BadUpdate });
  await assert.rejects(
    db.transaction((tx) => tx.collection("replaced").updateMany({}, { plan: "pro" })),
    { code: Code.BadUpdate },
  );
  assert.equal((await users.get("a")).n, 1);
});

test("a skipped query sends nothing", async (t) => {
  await db.collection("skipped").put("a", { n: 1 });
  function View({ id }) {
    const { data, error } = idb.useQuery(id ? { collection: "skipped" } : idb.skipToken);
    const one = idb.useDocument("skipped", id ?? idb.skipToken);
    return `${show(data)} ${one.data?.n} ${error ?? one.error}`;
  }
  const view = render(t, h(View));
  await view.shows("loading undefined undefined");
  assert.equal(view.client.state, "idle");
  view.update(h(View, { id: "a" }));
  await view.shows("a=1 1 undefined");
});

test("pages stay live, and stay visible while the next one loads", async (t) => {
  const items = db.collection("paged");
  for (const n of [1, 2, 3]) await items.put(`d${n}`, { n });
  const renders = [];
  function View({ order }) {
    const state = idb.usePaginatedQuery({ collection: "paged", sort: { n: order } }, { pageSize: 2 });
    renders.push(state);
    return `${show(state.data)} ${state.hasMore}`;
  }
  const view = render(t, h(View, { order: 1 }));
  await view.shows("d1=1 d2=2 true");
  renders.splice(0).at(-1).loadMore();
  await view.shows("d1=1 d2=2 d3=3 false");
  assert.ok(renders.every(({ data }) => data.length >= 2) && renders.some(({ isLoading }) => isLoading));
  for (const n of [0, 4]) await items.put(`d${n}`, { n });
  await view.shows("d0=0 d1=1 d2=2 d3=3 true");
  view.update(h(View, { order: -1 }));
  await view.shows("d4=4 d3=3 true");
});

test("an optimistic delete does not hide the next page", async (t) => {
  for (const n of [1, 2, 3, 4]) await db.collection("shortened").put(`d${n}`, { n });
  let mutation;
  function View() {
    const { data, hasMore, query } = idb.usePaginatedQuery({ collection: "shortened" }, { pageSize: 2 });
    mutation = idb.useMutation(() => gate().opened, {
      optimistic: (cache) => cache.update(query, (all) => all.slice(1)),
    });
    return `${show(data)} ${hasMore}`;
  }
  const view = render(t, h(View));
  await view.shows("d1=1 d2=2 true");
  mutation.mutate();
  await view.shows("d2=2 d3=3 true");
});

test("a live query without subscribers forgets the result of the previous user", async (t) => {
  const secured = await startNode();
  t.after(secured.stop);
  const ada = { user: "ada", password: "a test password" };
  const file = `${secured.directory}/password`;
  writeFileSync(file, ada.password);
  await run(IDB, ["user", "create", "ada", "--role=admin", "--password-file", file, "--addr", secured.url]);
  const client = new Client(secured.url, ada);
  t.after(() => client.close());
  await client.collection("notes").put("a", { n: 1 });
  const live = client.collection("notes").live({});
  await live.ready();
  assert.equal(show(live.current.documents), "a=1");
  client.logout();
  assert.equal(live.current, undefined);
  await client.login(ada);
  await live.ready();
  assert.equal(show(live.current.documents), "a=1");
});

test("a write wakes only the hooks that it affects", async (t) => {
  const store = new Store(db);
  const seen = { a: [], b: [] };
  for (const id of ["a", "b"]) {
    const key = keyOf(idb.documentQuery("woken", id));
    t.after(store.subscribe(key, undefined, () => seen[id].push(show(store.documents(key)))));
    await until(() => assert.equal(seen[id].at(-1), ""));
  }
  seen.b = [];
  await db.collection("woken").put("a", { n: 1 });
  await until(() => assert.equal(seen.a.at(-1), "a=1"));
  assert.deepEqual(seen.b, []);
});

test("hooks follow a login, and a logout also removes preloaded and optimistic data", async (t) => {
  const secured = await startNode();
  t.after(secured.stop);
  const ada = { user: "ada", password: "a test password" };
  const file = `${secured.directory}/password`;
  writeFileSync(file, ada.password);
  await run(IDB, ["put", "notes", "a", '{"n": 1}', "--addr", secured.url]);
  await run(IDB, ["user", "create", "ada", "--role=admin", "--password-file", file, "--addr", secured.url]);
  const client = new Client(secured.httpUrl);
  await assert.rejects(client.listCollections(), /client\.login/);
  const preloaded = await client.asUser(ada, (user) => idb.preload(user, { collection: "notes" }));
  let mutation;
  function View() {
    const { data, error } = idb.useQuery(preloaded);
    mutation = idb.useMutation(() => gate().opened, {
      optimistic: (cache) => cache.update(preloaded, (all) => [...all, { _id: "b", n: 2 }]),
    });
    return `${show(data)}, ${show(idb.useQuery({ collection: "notes", limit: 1 }).data)}, ${error?.name}`;
  }
  const view = render(t, h(View), undefined, client);
  await view.shows("a=1, loading, AuthError");
  await client.login(ada);
  await view.shows("a=1, a=1, undefined");
  mutation.mutate();
  await view.shows("a=1 b=2, a=1, undefined");
  client.logout();
  await view.shows(", loading, AuthError");
  await client.login(ada);
  await view.shows("a=1, a=1, undefined");

  const pending = assert.rejects(client.collection("notes").deleteMany({}), /user changed/);
  await client.login(ada);
  await pending;
  assert.equal(await client.collection("notes").count(), 1);
});
