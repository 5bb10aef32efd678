// Parse Server: objects, users, files, geospatial and text queries, over its REST API.
import { createRequire } from "node:module";
import { assert, done, killNode, port, step, together, uri } from "../steps.mjs";

const require = createRequire(import.meta.url);
const { ParseServer } = require("parse-server"),
  express = require("express");

const base = `http://127.0.0.1:${port}/parse`;
let http, server;
async function start() {
  server = new ParseServer({
    databaseURI: uri,
    appId: "a",
    masterKey: "m",
    maintenanceKey: "k",
    serverURL: base,
    silent: true,
    logsFolder: null,
    allowClientClassCreation: true,
    fileUpload: { enableForPublic: true },
  });
  await server.start();
  await new Promise((r) => {
    http = express().use("/parse", server.app).listen(port, "127.0.0.1", r);
  });
}
async function call(method, path, body, type = "application/json") {
  const r = await fetch(base + path, {
    method,
    body: typeof body === "object" ? JSON.stringify(body) : body,
    headers: { "X-Parse-Application-Id": "a", "X-Parse-Master-Key": "m", "Content-Type": type, Connection: "close" },
  });
  const j = await r.json();
  if (!r.ok) throw Object.assign(new Error(`${r.status} ${JSON.stringify(j)}`), { code: j.code });
  return j;
}
const find = async (c, where, more = "") =>
  (await call("GET", `/classes/${c}?where=${encodeURIComponent(JSON.stringify(where))}${more}`)).results;
await step("start", start);
await step("objects and queries", async () => {
  for (let i = 0; i < 6; i++)
    await call("POST", "/classes/Score", { n: i, name: `player number${i}`, tags: ["a", `t${i}`] });
  assert.deepEqual(
    (await find("Score", { n: { $gte: 4 }, name: { $regex: "^\\Qplayer\\E" } }, "&order=-n")).map((x) => x.n),
    [5, 4],
  );
  assert.equal(
    (
      await call(
        "GET",
        `/aggregate/Score?pipeline=${encodeURIComponent('[{"$group":{"_id":null,"s":{"$sum":"$n"}}}]')}`,
      )
    ).results[0].s,
    15,
  );
});
await step("users: names are unique whatever their case", async () => {
  await call("POST", "/users", { username: "Ada", password: "p", email: "ada@example.org" });
  await assert.rejects(call("POST", "/users", { username: "ada", password: "p" }), { code: 202 });
  assert.ok((await call("POST", "/login", { username: "Ada", password: "p" })).sessionToken);
});
await killNode();
await step("files (GridFS)", async () => {
  const f = await call("POST", "/files/a.txt", "hello", "text/plain");
  assert.equal(await (await fetch(f.url)).text(), "hello");
});
await step("20 increments at once", async () => {
  const { objectId } = await call("POST", "/classes/Count", { n: 0 });
  await together(20, () => call("PUT", `/classes/Count/${objectId}`, { n: { __op: "Increment", amount: 1 } }));
  assert.equal((await find("Count", {}))[0].n, 20);
});
await step("a query without order gives objects as they were saved", async () =>
  assert.equal((await find("Score", { n: { $lt: 100 } })).map((x) => x.n).join(), "0,1,2,3,4,5"),
);
await step("GeoPoint: near", async () => {
  const at = { __type: "GeoPoint", latitude: 40, longitude: -30 };
  await call("POST", "/classes/Place", { at });
  assert.equal((await find("Place", { at: { $nearSphere: at } })).length, 1);
});
await step("fullText", async () =>
  assert.equal((await find("Score", { name: { $text: { $search: { $term: "number3" } } } })).length, 1),
);
await step("restart", async () => {
  await new Promise((r) => http.close(r));
  await start();
  assert.equal((await find("Count", {})).length, 1);
});
done();
