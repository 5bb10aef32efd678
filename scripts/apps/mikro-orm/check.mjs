// MikroORM: schema, unit of work, transactions and full-text search.
import { EntitySchema, MikroORM, UniqueConstraintViolationException } from "@mikro-orm/mongodb";
import { assert, dbName, done, killNode, step, together, uri } from "../steps.mjs";

const id = { _id: { type: "ObjectId", primary: true }, id: { type: "string", serializedPrimaryKey: true } };
const Author = new EntitySchema({ name: "Author", properties: { ...id, email: { type: "string", unique: true } } });
const Book = new EntitySchema({
  name: "Book",
  properties: { ...id, title: { type: "string" }, author: { kind: "m:1", entity: "Author", index: true } },
  indexes: [{ properties: ["title"], type: "fulltext" }],
});
const start = () => MikroORM.init({ entities: [Author, Book], clientUrl: uri, dbName, implicitTransactions: true });
let orm = await start();
await step("schema, flush, populate", async () => {
  await orm.schema.createSchema();
  const em = orm.em.fork();
  for (let i = 0; i < 8; i++)
    em.create(Book, { title: `first book${i}`, author: em.create(Author, { email: `a${i}` }) });
  await em.flush();
  assert.equal(
    (await orm.em.fork().findOne(Book, { title: "first book3" }, { populate: ["author"] })).author.email,
    "a3",
  );
});
await killNode();
await step("a taken value is a UniqueConstraintViolationException", async () => {
  const em = orm.em.fork();
  em.create(Author, { email: "a0" });
  await assert.rejects(
    em.flush(),
    (e) => e instanceof UniqueConstraintViolationException || assert.fail(`${e.name}: ${e.message}`),
  );
});
await step("8 transactions at once, each on its own author", () =>
  together(8, (i) =>
    orm.em.fork().transactional(async (em) => {
      const author = await em.findOneOrFail(Author, { email: `a${i}` });
      em.create(Book, { title: "second", author });
      await em.flush();
      assert.equal((await em.find(Book, { author })).length, 2);
    }),
  ),
);
await step("$fulltext", async () => assert.equal((await orm.em.fork().find(Book, { $fulltext: "book3" })).length, 1));
await step("restart and update the schema", async () => {
  await orm.close();
  orm = await start();
  await orm.schema.updateSchema();
  await orm.schema.ensureIndexes();
});
done();
