// mongo-express: its pages and forms, over HTTP.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { MongoClient } from "mongodb";
import { assert, dbName, done, killNode, port, step, until, uri } from "../steps.mjs";

const db = new MongoClient(uri).db();
await db.collection("things").insertMany([
  { _id: "a", name: "first thing" },
  { _id: "b", name: "second thing" },
]);
writeFileSync("node_modules/mongo-express/build-assets.json", "{}"); // the package lacks the browser's scripts

const base = `http://127.0.0.1:${port}`;
const cookies = {};
let token;
async function page(path, form) {
  const response = await fetch(base + path, {
    redirect: "manual",
    headers: { cookie: Object.values(cookies).join("; "), connection: "close" },
    ...(form && { method: "POST", body: new URLSearchParams({ _csrf: token, ...form }) }),
  });
  for (const cookie of response.headers.getSetCookie()) cookies[cookie.split("=")[0]] = cookie.split(";")[0];
  const text = await response.text();
  token = text.match(/name="_csrf" value="([^"]+)/)?.[1] ?? token;
  assert.ok(response.status < 400, `${response.status} ${text.replace(/<[^>]+>/g, " ").slice(0, 300)}`);
  return text;
}
const shows = async (path, text) => assert.ok((await page(path)).includes(text), `${path} lacks ${text}`);

async function serve(url, admin, steps) {
  const app = spawn(process.execPath, ["node_modules/mongo-express/app.js"], {
    stdio: ["ignore", "ignore", "inherit"],
    env: {
      ...process.env,
      ME_CONFIG_MONGODB_URL: url,
      ME_CONFIG_MONGODB_ENABLE_ADMIN: admin,
      ME_CONFIG_MONGODB_TLS: true,
      ME_CONFIG_MONGODB_TLS_ALLOW_CERTS: false,
      ME_CONFIG_MONGODB_TLS_CA_FILE: url.match(/tlsCAFile=([^&]+)/)[1],
      ME_CONFIG_SITE_COOKIESECRET: "made-up",
      ME_CONFIG_SITE_SESSIONSECRET: "made-up",
      PORT: port,
      VCAP_APP_HOST: "127.0.0.1",
    },
  });
  const exited = once(app, "exit");
  try {
    await until("the server", () => page("/status").catch(() => false));
    // Without a connection, mongo-express would take any form for its login form, and dial the host in it.
    await shows("/", `db/${dbName}/`);
    await steps();
  } finally {
    app.kill();
    await exited;
  }
}

await serve(uri, false, async () => {
  await step("database page", () => shows(`/db/${dbName}/`, "things"));
  await step("collection page", () => shows(`/db/${dbName}/things`, "second thing"));
  await killNode();
  await step("add a document", async () => {
    await page(`/db/${dbName}/things`, { document: '{"name": "third thing"}' });
    await shows(`/db/${dbName}/things`, "third thing");
  });
  await step("rename the collection", async () => {
    await page(`/db/${dbName}/things`, { _method: "put", collection: "stuff" });
    assert.equal(await db.collection("stuff").countDocuments(), 3);
  });
});
await serve(process.env.ADMIN_URI, true, async () => {
  await step("an administrator sees the server's status", () => shows("/", "Current Connections"));
  await step("an administrator sees a database's statistics", () => shows(`/db/${dbName}/`, "Avg Obj Size"));
});
done();
