// Express sessions stored by connect-mongo.
import { once } from "node:events";
import { promisify } from "node:util";
import MongoStore from "connect-mongo";
import express from "express";
import session from "express-session";
import { assert, done, killNode, port, step, together, uri } from "../steps.mjs";

const store = MongoStore.create({ mongoUrl: uri });
const app = express()
  .use(session({ store, secret: "made-up", resave: false, saveUninitialized: false }))
  .get("/visit", (request, response) => {
    request.session.visits = (request.session.visits ?? 0) + 1;
    response.json(request.session.visits);
  })
  .get("/logout", (request, response) => request.session.destroy(() => response.json(0)));
await once(app.listen(port, "127.0.0.1"), "listening");

const cookies = [];
async function get(user, path) {
  const response = await fetch(`http://127.0.0.1:${port}${path}`, { headers: { cookie: cookies[user] ?? "" } });
  cookies[user] = response.headers.get("set-cookie")?.split(";")[0] ?? cookies[user];
  return response.json();
}
const allVisit = (visits) => together(8, async (user) => assert.equal(await get(user, "/visit"), visits));
const sessions = promisify(store.length.bind(store));

await step("eight users get sessions", () => allVisit(1));
await killNode();
await step("their sessions continue", () => allVisit(2));
await step("a logout deletes a session", async () => {
  await get(0, "/logout");
  assert.equal(await sessions(), 7);
  assert.equal(await get(0, "/visit"), 1);
});
await step("sessions have a TTL index", async () => {
  const indexes = await (await store.collectionP).indexes();
  assert.equal(indexes.find((index) => index.key.expires).expireAfterSeconds, 0);
});
done();
