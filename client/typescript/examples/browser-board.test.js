// The board without a server, for two people in Chromium, with a real identity provider.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { test } from "node:test";
import { Browser } from "../../../cmd/internal/dashboard/web/test/browser.js";
import { Cluster, until } from "../../../cmd/internal/dashboard/web/test/cluster.js";
import { signIn, startProvider } from "../../../cmd/internal/dashboard/web/test/provider.js";

const app = join(import.meta.dirname, "browser-board");

test("two people see only their own tasks", async (t) => {
  const cluster = new Cluster();
  const browsers = [new Browser(), new Browser()];
  const config = { database: cluster.url().slice(0, -1), provider: "corp", clientId: "idb" };
  const files = createServer((request, response) => {
    const { pathname } = new URL(request.url, "http://app");
    if (pathname === "/config.json") return response.end(JSON.stringify(config));
    response.setHeader("Content-Type", pathname === "/" ? "text/html" : "text/javascript");
    response.end(readFileSync(join(app, "dist", pathname === "/" ? "index.html" : pathname)));
  }).listen(0, "127.0.0.1");
  t.after(() => Promise.all([files.close(), cluster.end(), ...browsers.map((browser) => browser.end())]));
  await once(files, "listening");
  const url = `http://127.0.0.1:${files.address().port}`;
  await Promise.all([cluster.start(1, "--http-origins", url), ...browsers.map((browser) => browser.start())]);
  config.issuer = await startProvider(t, { redirects: [`${url}/`] });
  await cluster.idb("cluster", "init", "--nodes", `127.0.0.1:${cluster.port}`, "--shards", "2", "--replicas", "1");
  await cluster.secure();

  // The commands of the README.
  const readme = readFileSync(join(app, "README.md"), "utf8");
  for (const [, command] of readme.matchAll(/^idb (.*)$/gm)) {
    const words = command.replace("https://login.example.com", config.issuer).replaceAll("'", "").split(" ");
    await cluster.idb(...words.map((word) => word.replace(/\w+\.json$/, (name) => join(app, name))));
  }

  const received = [[], []];
  const [ada, bob] = await Promise.all(
    ["ada", "bob"].map(async (name, i) => {
      const page = await browsers[i].open("about:blank");
      page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => received[i].push(payload)));
      await page.goto(url);
      await signIn(page, name);
      await page.getByText(`Logged in as corp:${name}`).waitFor();
      return page;
    }),
  );
  const add = async (page, title) => {
    await page.getByLabel("New task").fill(title);
    await page.keyboard.press("Enter");
    await page.getByLabel(title).waitFor();
  };
  await add(ada, "Ada's <b>plan</b>");
  await add(bob, "Bob's secret");
  await add(ada, "Ada's errand"); // its update comes after any for Bob's task
  await add(bob, "Bob's chore");
  await bob.getByRole("button", { name: "Delete" }).first().click();
  await bob.getByLabel("Bob's chore").waitFor({ state: "detached" });
  await ada.getByLabel("Ada's errand").click();
  await until("the task is done", async () => /errand/.test(await cluster.idb("find", "tasks", '{"done": true}')));
  assert.deepEqual(await ada.locator("li label").allInnerTexts(), ["Ada's <b>plan</b>", "Ada's errand"]);
  assert.deepEqual(await bob.locator("li label").allInnerTexts(), ["Bob's secret"]);
  assert.doesNotMatch(received[0].join(), /bob/i);
  assert.doesNotMatch(received[1].join(), /ada's|corp:ada/i);
  await browsers[0].look(ada, "browser-board");

  // A person can send other requests with the page's token.
  const send = (page, method, path, body, times = 1) =>
    page.evaluate(
      ([target, method, body, times]) => {
        const { id_token } = JSON.parse(Object.entries(sessionStorage).find(([key]) => key.startsWith("oidc.user"))[1]);
        const headers = { Authorization: `Bearer ${id_token}`, "Content-Type": "application/json" };
        const one = async () => {
          const response = await fetch(target, { method, headers, body });
          return `${response.status} ${await response.text()}`;
        };
        return Promise.all(Array.from({ length: times }, one)).then(String);
      },
      [`${config.database}/v1/collections/tasks/${path}`, method, body, times],
    );
  const { _id } = JSON.parse(await cluster.idb("find", "tasks", '{"owner": "corp:bob"}'));
  assert.match(await send(ada, "GET", `documents/${_id}`), /^404/);
  assert.match(await send(ada, "POST", "find", '{"filter": {"owner": "corp:bob"}}'), /^200 {"documents":\[\]/);
  assert.match(await send(ada, "PUT", "documents/forged", '{"owner": "corp:bob"}'), /^403/);
  await cluster.idb("cluster", "settings", "--user-rate", "1");
  await until("the rate limit applies", async () => /429 /.test(await send(ada, "POST", "count", "{}", 10)));
  assert.match(await send(bob, "POST", "count", "{}"), /^200 {"count":1/);
  assert.deepEqual(
    browsers.flatMap((browser) => browser.faults),
    [],
  );
});
