// The production builds of both boards, in two windows of Chromium, on three nodes of which one is killed.
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { Browser } from "../../../cmd/internal/dashboard/web/test/browser.js";
import { Cluster, until } from "../../../cmd/internal/dashboard/web/test/cluster.js";

async function freePort() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  server.close();
  return port;
}

/** Starts a cluster, an application and a browser with two windows. */
async function start(t, app, command) {
  const port = await freePort();
  const url = `http://127.0.0.1:${port}`;
  const cluster = new Cluster();
  const browser = new Browser();
  let server;
  t.after(async () => {
    server?.kill("SIGKILL");
    await cluster.end();
    if (browser.context) await browser.end();
  });
  await Promise.all([1, 2, 3].map((i) => cluster.start(i, "--http-origins", url)));
  await cluster.idb("cluster", "init", "--nodes", cluster.addresses, "--shards", "3");
  const env = {
    ...process.env,
    PORT: port,
    HOST: "127.0.0.1",
    NODE_ENV: "production",
    NEXT_TELEMETRY_DISABLED: "1",
    DATABASE_URL: `idb://${cluster.addresses}`,
    DATABASE_BROWSER_URL: `http://${[1, 2, 3].map((i) => new URL(cluster.url(i)).host)}`,
  };
  const cwd = new URL(app, import.meta.url);
  server = spawn(process.execPath, command, { cwd, env, stdio: ["ignore", "ignore", "pipe"] });
  server.stderr.on("data", (text) => browser.faults.push(`the server logged: ${text}`));
  await until("the application starts", async () => (await fetch(url)).ok, 60);
  await browser.start();

  const windows = [];
  for (let i = 0; i < 2; i++) {
    const page = await browser.open("about:blank");
    const window = { page, loads: 0, sockets: [], received: [] };
    page.on("load", () => window.loads++);
    page.on("websocket", (socket) => {
      window.sockets.push(socket);
      socket.on("framereceived", ({ payload }) => window.received.push(payload));
    });
    await page.goto(url);
    await live(page);
    windows.push(window);
  }
  return { url, cluster, browser, windows, a: windows[0].page, b: windows[1].page };
}

const live = (page) => page.getByRole("status").getByText("Live", { exact: true }).waitFor();
const column = (page, name) => page.getByRole("region", { name });
const card = (page, name, title) => column(page, name).getByRole("listitem").filter({ hasText: title });

async function add(page, name, title) {
  const input = page.getByLabel(`Add a task to ${name}`);
  await input.fill(title);
  await input.press("Enter");
}

/** Kills the node of the first window while both windows add tasks. Each task must end up everywhere, once. */
async function survivesKill({ cluster, browser, windows, a, b }) {
  const socket = windows[0].sockets.find((one) => !one.isClosed());
  const victim = [1, 2, 3].find((i) => new URL(cluster.url(i)).port === new URL(socket.url()).port);
  const titles = Array.from({ length: 12 }, (_, i) => `Failover ${String(i).padStart(2, "0")}`);
  for (const [i, title] of titles.entries()) {
    await add(i % 2 ? b : a, "To do", title);
    if (i === 4) await cluster.kill(victim);
  }
  const found = (text) => (text.match(/Failover \d+/g) ?? []).sort();
  await until(
    "all tasks are stored",
    async () => {
      assert.deepEqual(found(await cluster.idb("find", "tasks", "{}", "--limit", "100")), titles);
      return true;
    },
    60,
  );
  for (const page of [a, b]) {
    await until("the window shows all tasks", async () => {
      const text = await column(page, "To do").innerText();
      assert.deepEqual(found(text), titles);
      return !text.includes("Saving");
    });
    await live(page);
  }
  assert.equal(await column(a, "To do").innerText(), await column(b, "To do").innerText());
  assert.ok(socket.isClosed());
  assert.deepEqual(
    windows.map((window) => window.loads),
    [1, 1],
  );
  assert.deepEqual(
    browser.faults.filter((fault) => !fault.includes("WebSocket connection to")),
    [],
  );
}

test("the Next.js board", async (t) => {
  const board = await start(t, "next-board", ["node_modules/.bin/next", "start", "--hostname", "127.0.0.1"]);
  const { url, cluster, browser, a, b } = board;
  await card(a, "Done", "Choose a name").waitFor();
  await browser.look(a, "next-board");

  await t.test("the rendered tasks are not fetched again", () => {
    const { received } = board.windows[0];
    assert.ok(received.length >= 2, "a Hello and a delivery");
    assert.ok(!Buffer.concat(received).includes("Choose a name"));
  });

  await t.test("a change in one window appears in the other", async () => {
    await add(a, "To do", "Buy <b>milk</b> #home");
    await card(b, "To do", "Buy <b>milk</b>").getByRole("button", { name: "Buy" }).click();
    await b.getByLabel("Title").fill("Buy bread");
    await b.keyboard.press("Enter");
    await card(a, "To do", "Buy bread").waitFor();

    // The focus follows the card.
    await b.keyboard.press("Shift+ArrowRight");
    await b.keyboard.press("Shift+ArrowUp");
    await b.keyboard.press("Shift+ArrowUp");
    await column(a, "In progress").getByRole("listitem").first().getByText("Buy bread").waitFor();

    await card(a, "In progress", "Buy bread").dragTo(column(a, "Done").getByRole("heading"));
    await column(b, "Done").getByRole("listitem").first().getByText("Buy bread").waitFor();
    await card(b, "Done", "Buy bread").getByRole("button", { name: "Delete" }).click();
    await card(a, "Done", "Buy bread").waitFor({ state: "detached" });
  });

  await t.test("a failed action is rolled back", async () => {
    const fail = Promise.withResolvers();
    await a.route(`${url}/`, (route) => fail.promise.then(() => route.abort()), { times: 1 });
    await add(a, "Done", "Never saved");
    await card(a, "Done", "Never saved").getByText("Saving…").waitFor();
    fail.resolve();
    await card(a, "Done", "Never saved").waitFor({ state: "detached" });
    await browser.look(a, "next-board-error");
    await a.getByRole("button", { name: "Dismiss" }).click();
  });

  await t.test("the server renders a user's own write", async () => {
    const saved = a.waitForResponse((response) => response.request().method() === "POST");
    await add(a, "Done", "Just written");
    assert.match(await (await saved).headerValue("set-cookie"), /^idb-commit=\d+/);
    assert.match(await (await a.request.get(url)).text(), /<button[^>]*>Just written</);
    assert.match(await (await a.request.get(`${url}/summary`)).text(), /<li class="done">Just written</);
  });

  await t.test("another program's write expires the cached summary", async () => {
    const totals = async () =>
      [...(await (await fetch(`${url}/summary`)).text()).matchAll(/class="total">(\d+)/g)].map((m) => m[1]).join();
    await until("the summary is cached", async () => (await totals()) === "4,2,4");
    await cluster.idb("put", "tasks", "cli", '{"title": "From the command line", "column": "doing", "position": 9}');
    await card(b, "In progress", "From the command line").waitFor();
    await until("the summary changes", async () => (await totals()) === "4,3,4");
    const page = await browser.open(`${url}/summary`);
    await column(page, "Done").waitFor();
    await browser.look(page, "next-summary");
    await page.close();
  });

  await t.test("a node is killed", () => survivesKill(board));
});

test("the React Router board", async (t) => {
  const board = await start(t, "react-router-board", ["node_modules/.bin/react-router-serve", "build/server/index.js"]);
  const { browser, a, b } = board;

  await t.test("a change in one window appears in the other", async () => {
    const saved = a.waitForResponse((response) => response.request().method() === "POST");
    await a.getByLabel("Your name").fill("Support");
    await a.keyboard.press("Enter");
    await saved;
    for (const title of ["Plan the release", "Write the announcement", "Choose a name"]) await add(a, "To do", title);
    await card(b, "To do", "Plan the release").getByText("Added by Support").waitFor();
    await b.getByText("3 open").waitFor();
    await card(b, "To do", "Choose a name").getByRole("button", { name: "Move to Done" }).click();
    await card(a, "Done", "Choose a name").waitFor();
    await a.getByText("2 open").waitFor();
    await browser.look(a, "react-router-board");
    await card(a, "Done", "Choose a name").getByRole("button", { name: "Delete" }).click();
    await card(b, "Done", "Choose a name").waitFor({ state: "detached" });
  });

  await t.test("a node is killed", () => survivesKill(board));
});

test("the guide's code has no type errors", (t) => {
  const guide = readFileSync(new URL("../../../docs/frameworks.md", import.meta.url), "utf8");
  const blocks = [...guide.matchAll(/^```tsx\n\/\/ (\S+)\n(.*?)^```/gms)];
  assert.equal(blocks.length, guide.split("```tsx").length - 1);
  for (const [app, other] of [
    ["next-board", "router/"],
    ["react-router-board", "next/"],
  ]) {
    const folder = join(import.meta.dirname, app, "guide");
    t.after(() => rmSync(folder, { recursive: true }));
    for (const [, name, code] of blocks.filter(([, name]) => !name.startsWith(other))) {
      mkdirSync(dirname(join(folder, name)), { recursive: true });
      writeFileSync(join(folder, name), code);
    }
    const config = { extends: "../tsconfig.json", compilerOptions: { types: ["node"] }, include: ["."] };
    writeFileSync(join(folder, "tsconfig.json"), JSON.stringify(config));
    const { status, stdout } = spawnSync("../node_modules/.bin/tsc", { cwd: folder, encoding: "utf8" });
    assert.equal(status, 0, stdout);
  }
});
