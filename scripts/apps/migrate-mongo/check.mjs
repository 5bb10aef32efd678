// migrate-mongo: migrations with a validator, an index, a pipeline update and a rename, up and down.
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { config, database, down, status, up } from "migrate-mongo";
import { assert, done, killNode, step, uri } from "../steps.mjs";

const migrationsDir = mkdtempSync(`${tmpdir()}/migrations`);
config.set({
  mongodb: { url: uri },
  migrationsDir,
  changelogCollectionName: "changelog",
  lockCollectionName: "lock",
  lockTtl: 60,
  migrationFileExtension: ".js",
  moduleSystem: "commonjs",
});
const { db, client } = await database.connect();
const write = (name, forward, back) =>
  writeFileSync(`${migrationsDir}/${name}.js`, `exports.up = ${forward};\nexports.down = ${back};\n`);

await step("create a collection with a validator and an index", async () => {
  write(
    "1-create",
    async (db) => {
      const people = await db.createCollection("people", { validator: { $jsonSchema: { required: ["name"] } } });
      await people.createIndex({ name: 1 }, { unique: true });
      await people.insertOne({ name: "Ada Lovelace" });
    },
    (db) => db.dropCollection("people"),
  );
  assert.deepEqual(await up(db, client), ["1-create.js"]);
  await assert.rejects(db.collection("people").insertOne({}), { code: 121 });
});
await killNode();
await step("only new migrations run", async () => {
  write(
    "2-split",
    (db) => db.collection("people").updateMany({}, [{ $set: { parts: { $split: ["$name", " "] } } }]),
    (db) => db.collection("people").updateMany({}, { $unset: { parts: 1 } }),
  );
  write(
    "3-rename",
    (db) => db.renameCollection("people", "users"),
    (db) => db.renameCollection("users", "people"),
  );
  assert.deepEqual(await up(db, client), ["2-split.js", "3-rename.js"]);
  assert.deepEqual((await db.collection("users").findOne()).parts, ["Ada", "Lovelace"]);
});
await step("migrations are undone in reverse order", async () => {
  assert.deepEqual([...(await down(db, client)), ...(await down(db, client))], ["3-rename.js", "2-split.js"]);
  assert.deepEqual(await db.collection("people").findOne({}, { projection: { _id: 0 } }), { name: "Ada Lovelace" });
  assert.deepEqual(
    (await status(db)).map((migration) => migration.appliedAt === "PENDING"),
    [false, true, true],
  );
});
done();
