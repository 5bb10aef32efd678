// Payload: logins, relations, drafts, locales and transactions, through its local API.

import { mongooseAdapter } from "@payloadcms/db-mongodb";
import { buildConfig, getPayload } from "payload";
import { assert, done, killNode, step, together, uri } from "../steps.mjs";

const config = await buildConfig({
  secret: "made-up",
  telemetry: false,
  typescript: { autoGenerate: false },
  admin: { importMap: { autoGenerate: false } },
  logger: { options: { level: "silent" } },
  db: mongooseAdapter({ url: uri, ensureIndexes: true }),
  localization: { locales: ["en", "de"], defaultLocale: "en" },
  collections: [
    { slug: "users", auth: true, fields: [] },
    {
      slug: "tags",
      fields: [
        { name: "name", type: "text", unique: true },
        { name: "posts", type: "join", collection: "posts", on: "tags" },
      ],
    },
    {
      slug: "posts",
      versions: { drafts: true },
      fields: [
        { name: "title", type: "text", localized: true },
        { name: "tags", type: "relationship", relationTo: "tags", hasMany: true },
      ],
    },
    { slug: "places", fields: [{ name: "at", type: "point" }] },
    {
      slug: "notes",
      fields: [{ name: "text", type: "text" }],
      hooks: {
        afterChange: [
          ({ doc }) => {
            if (doc.text === "bad") throw new Error("the hook refuses");
          },
        ],
      },
    },
  ],
  globals: [{ slug: "site", fields: [{ name: "name", type: "text" }] }],
});
const p = await getPayload({ config });
let tag, post;
await step("user and login", async () => {
  const data = { email: "ada@example.org", password: "correct horse" };
  await p.create({ collection: "users", data });
  assert.ok((await p.login({ collection: "users", data })).token);
});
await step("create, relations, joins, like, locales", async () => {
  tag = await p.create({ collection: "tags", data: { name: "db" } });
  post = await p.create({
    collection: "posts",
    data: { title: "Hello big world", tags: [tag.id], _status: "published" },
  });
  await p.update({ collection: "posts", id: post.id, locale: "de", data: { title: "Hallo" } });
  assert.equal(
    (await p.find({ collection: "posts", where: { title: { like: "world hello" }, "tags.name": { equals: "db" } } }))
      .totalDocs,
    1,
  );
  assert.equal((await p.findByID({ collection: "tags", id: tag.id })).posts.docs.length, 1);
});
await killNode();
await step("drafts and versions", async () => {
  await p.update({ collection: "posts", id: post.id, draft: true, data: { title: "Draft" } });
  assert.equal((await p.find({ collection: "posts", draft: true })).docs[0].title, "Draft");
  assert.equal((await p.findVersions({ collection: "posts" })).totalDocs, 3);
});
await step("globals", async () => {
  await p.updateGlobal({ slug: "site", data: { name: "x" } });
  assert.equal((await p.findGlobal({ slug: "site" })).name, "x");
});
await step("a taken value is a ValidationError", () =>
  assert.rejects(
    p.create({ collection: "tags", data: { name: "db" } }),
    (e) => e.name === "ValidationError" || assert.fail(`${e.name}: ${e.message}`),
  ),
);
await step("a hook that throws undoes the write", async () => {
  await assert.rejects(p.create({ collection: "notes", data: { text: "bad" } }));
  assert.equal(
    (await p.count({ collection: "notes" })).totalDocs,
    0,
    `the document stayed; transactionOptions = ${JSON.stringify(p.db.transactionOptions)}`,
  );
});
await step("8 different posts at once", () =>
  together(8, (i) => p.create({ collection: "posts", data: { title: `p${i}` } })),
);
await step("point field: near", async () => {
  await p.create({ collection: "places", data: { at: [10, 50] } });
  assert.equal((await p.find({ collection: "places", where: { at: { near: "10,50,1000" } } })).docs.length, 1);
});
done();
