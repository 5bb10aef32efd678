// Each starter, installed from the SDKs' packages and used in Chromium as the manual says.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Cluster, until } from "../../dashboard/web/test/cluster.js";
import { manual, Reader, section } from "./reader.mjs";

const APP = "http://localhost:3000";
const LOGIN = "http://localhost:3001";
const tutorial = manual("tutorial.md");

/**
 * Starts a starter, and follows the tutorial until Bob is removed.
 * @type {(t: import("node:test").TestContext, name: string, start: string) => Promise<Reader>}
 */
async function shareAList(t, name, start) {
  const reader = await Reader.start(t);
  const withCode = name !== "fastapi";
  await reader.follow(start + section(tutorial, "Share a list", "Search"), { withCode });

  const commands = start.match(/```sh\n(.*?) &\n```/s)[1].split("\n");
  assert.ok(commands.length <= 5);
  for (const command of commands.slice(1)) {
    assert.ok(reader.output.includes(`  ${command}\n`), `idb init does not print ${command}`);
    assert.ok(reader.read("README.md").includes(command), `the README lacks ${command}`);
  }
  const [layer, extension] = withCode ? ["react", "ts"] : ["fastapi", "py"];
  for (const file of [`db/items_gen.${extension}`, `db/lists_gen.${extension}`]) {
    assert.equal(reader.read(file), readFileSync(new URL(`../templates/${layer}/${file}`, import.meta.url), "utf8"));
  }
  for (const path of ["/.idb/admin.password", `/@fs${reader.dir}/.idb/admin.password`]) {
    const response = await fetch(APP + path);
    assert.ok(!(await response.text()).includes(reader.read(".idb/admin.password").trim()), `${path} is served`);
  }

  const { Ada, Bob } = reader.people;
  await reader.act("Ada enters `<b>Tea</b>` in **New item**, and sees `<b>Tea</b>`.");
  await reader.act("Bob clicks **Delete <b>Tea</b>**.");
  await reader.act("Ada no longer sees `<b>Tea</b>`.");
  await Bob.page.getByRole("checkbox", { name: "Milk" }).click();
  await Ada.page.getByRole("checkbox", { name: "Milk", checked: true }).waitFor();
  await Ada.browser.look(Ada.page, name);
  await reader.act(`Ada enters \`${"x".repeat(201)}\` in **New item**.`);
  await Ada.page.getByRole("alert").getByText("violates the schema").waitFor();

  const loads = [Ada.loads, Bob.loads];
  await reader.follow(section(tutorial, "Search", "Add a feature"), { withCode });
  assert.deepEqual([Ada.loads, Bob.loads], loads);
  await reader.act("Ada enters `Surprise` in **New item**, and sees `Surprise`.");
  await reader.act("Bob enters `Chores` in **New list**, enters `Sweep` in **New item**, and sees `Sweep`.");
  assert.doesNotMatch(Bob.received, /Surprise/);

  await Bob.browser.context.addCookies([{ name: "lists-token", value: "not.a.token", url: APP }]);
  await reader.act(`Bob opens \`${APP}\`, and clicks **Log in**.`);
  await Bob.page.getByLabel("Name").waitFor();
  await Bob.browser.look(Bob.page, "login");
  await reader.act("Bob enters `<i>Zoë` in **Name**, sees `<i>Zoë`, and sees `No lists yet`.");
  return reader;
}

test("the tutorial with Vite", async (t) => {
  const reader = await shareAList(t, "vite", section(tutorial, "Start the application", "Share a list"));
  await reader.follow(section(tutorial, "Add a feature", "Other starters"));
  await reader.type("wait");
  reader.assertNoFaults();
});

test("the tutorial with Next.js", async (t) => {
  const reader = await shareAList(t, "next", section(tutorial, "Next.js", "FastAPI"));
  const html = async (name) => (await reader.people[name].page.request.get(APP)).text();
  assert.match(await html("Ada"), /<h2>Groceries/);
  assert.doesNotMatch(await html("Bob"), /Groceries/);
  await reader.follow(section(tutorial, "Add a feature", "Other starters"));
  reader.assertNoFaults();
});

test("the tutorial with FastAPI", async (t) => {
  const reader = await shareAList(t, "fastapi", section(tutorial, "FastAPI", "Logins"));
  const member = reader.people.Ada.page.request;
  const other = reader.people.Bob.page.request;
  const list = await (await member.post(`${APP}/api/lists`, { data: { name: "Gifts", owner: "ada" } })).json();
  const add = (user, by) => user.post(`${APP}/api/items`, { data: { list, title: "Book", by } });
  const search = async (user) => (await user.get(`${APP}/api/lists/${list}/search?query=book`)).json();
  assert.equal((await add(member, "ada")).status(), 200);
  assert.equal((await add(other, "<i>Zoë")).status(), 403);
  assert.equal((await other.put(`${APP}/api/lists/${list}/members`, { data: { name: "<i>Zoë" } })).status(), 404);
  assert.equal((await search(member)).length, 1);
  assert.deepEqual(await search(other), []);
  assert.equal((await fetch(`${APP}/api/lists`)).status, 401);
  assert.equal((await fetch(`${APP}/api/lists`, { headers: { Cookie: "lists-token=a.b.c" } })).status, 401);
  const secondTab = await reader.people.Ada.browser.open(APP);
  await secondTab.getByRole("status").getByText("Live").waitFor();
  await reader.act("Ada clicks **Log out**, and sees `Log in`.");
  await secondTab.getByRole("button", { name: "Log in" }).waitFor();
  reader.assertNoFaults();
});

test("sign-up with Better Auth", async (t) => {
  const reader = await Reader.start(t);
  await reader.follow(section(tutorial, "Start the application", "Share a list"));
  await until("the application starts", async () => (await fetch(APP)).ok, 60);
  await reader.type("kill %npm");
  await reader.follow(section(tutorial, "Sign-up with Better Auth", "Before you deploy a starter"));
  await until("the sign-up server starts", async () => (await fetch(`${LOGIN}/login`)).ok, 60);

  const password = crypto.randomUUID();
  async function fill(name, fields) {
    const { page } = reader.people[name];
    await page.waitForURL(`${LOGIN}/**`);
    for (const [label, text] of Object.entries(fields)) await page.getByLabel(label).fill(text);
  }
  for (const name of ["Ada", "Bob"]) {
    await reader.act(`${name} opens \`${APP}\`, and clicks **Log in**.`);
    await fill(name, { Username: name, Password: password, Email: `${name}@example.com` });
    await reader.act(`${name} clicks **Sign up**, and sees \`No lists yet\`.`);
  }
  await reader.act(
    "Ada enters `Trip` in **New list**, enters `Tent` in **New item**, and enters `bob` in **New member**.",
  );
  await reader.act("Bob sees `Tent`, clicks **Log out**, and clicks **Log in**.");
  await fill("Bob", { Username: "bob", Password: "another password" });
  await reader.act("Bob clicks **Continue**, and sees `Invalid username or password`.");
  const { browser, page } = reader.people.Bob;
  await browser.look(page, "sign-up");
  await fill("Bob", { Password: password });
  await reader.act("Bob clicks **Continue**, and sees `Tent`.");

  const post = async (path, data) =>
    (await page.request.post(`${LOGIN}/api/auth/${path}`, { data, headers: { Origin: LOGIN } })).status();
  const account = { name: "Eve", email: "eve@example.com", password };
  assert.equal(await post("update-user", { username: "carol" }), 404);
  assert.equal(await post("sign-up/email", { ...account, username: "ADA" }), 400);
  assert.equal(await post("sign-up/email", account), 400);
  assert.equal((await page.request.get(`${LOGIN}/login?redirect_uri=${APP}/other`, { maxRedirects: 0 })).status(), 400);

  // A user's token does not open the accounts, and a link with it logs no one else in.
  const token = (await browser.context.cookies(APP)).find(({ name }) => name === "lists-token").value;
  const headers = { Authorization: `Bearer ${token}` };
  assert.equal((await fetch("http://127.0.0.1:7402/v1/collections/auth.user/documents/a", { headers })).status, 403);
  await reader.act(`Eve opens \`${APP}/#token=${token}\`, and sees \`Log in\`.`);
  reader.assertNoFaults();
});

test("the code of the frameworks guide, in a production build on three nodes", async (t) => {
  const reader = await Reader.start(t);
  const cluster = new Cluster();
  t.after(() => cluster.end());
  await reader.type(
    `idb init --template next\nrm -r src app/*\nnpm install "$REPO"/dist/impossibledb-*.tgz react-router@8.5.5`,
  );
  await Promise.all([1, 2, 3].map((i) => cluster.start(i, "--http-origins", APP)));
  await cluster.idb("cluster", "init", "--nodes", cluster.addresses, "--shards", "3");
  const put = (id, title) => cluster.idb("put", "tasks", id, JSON.stringify({ title, done: false }));
  await put("first", "Rendered");

  const guide = manual("frameworks.md");
  const blocks = [...guide.matchAll(/^```tsx\n\/\/ (\S+)\n(.*?)^```/gms)];
  assert.equal(blocks.length, guide.split("```tsx").length - 1);
  for (const [, name, code] of blocks) reader.write(name.replace(/^next\//, "app/"), code);
  const hosts = [1, 2, 3].map((i) => new URL(cluster.url(i)).host);
  reader.replace("database.tsx", "https://n1.example.com:7402,n2.example.com:7402", `http://${hosts}`);
  reader.replace("next.config.ts", "export default {", "export default { cacheComponents: true,");
  reader.write("instrumentation.ts", 'export { register } from "./app/instrumentation";');
  await reader.type(`
    cp -r "$REPO"/cmd/internal/starter/test/guide/* app
    export DATABASE_URL=idb://${cluster.addresses}
    npm run build
    npm start -- --hostname localhost &`);

  await reader.act(`Ada opens \`${APP}\`, and sees \`1 open tasks\`.`);
  const { Ada } = reader.people;
  await until("the subscription starts", () => Ada.received);
  await put("second", "Subscribed");
  await reader.act("Ada sees `2 open tasks`.");
  assert.doesNotMatch(Ada.received, /Rendered/, "preloaded documents are not sent again");

  const summary = async () => (await Ada.page.request.get(`${APP}/summary`)).json();
  const added = await Ada.page.request.post(`${APP}/summary`);
  assert.match(added.headers()["set-cookie"], /^idb-commit=\d+/);
  assert.deepEqual(await summary(), { count: 3, title: "Rendered" });
  await put("first", "Changed");
  await until("the cache tag expires", async () => (await summary()).title === "Changed");

  const socket = Ada.sockets.find((one) => !one.isClosed());
  await cluster.kill(hosts.indexOf(new URL(socket.url()).host) + 1);
  await Ada.page.request.post(`${APP}/summary`);
  await reader.act("Ada sees `4 open tasks`.");
  assert.equal(Ada.loads, 1);
  reader.assertNoFaults();
});
