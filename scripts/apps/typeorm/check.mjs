// TypeORM: schema synchronization, repositories and aggregation.
import { DataSource, EntitySchema } from "typeorm";
import { assert, done, killNode, step, uri } from "../steps.mjs";

const Product = new EntitySchema({
  name: "Product",
  columns: {
    _id: { type: "objectId", objectId: true, primary: true },
    sku: { type: String },
    price: { type: Number },
    deletedAt: { type: Date, deleteDate: true, nullable: true },
  },
  indices: [{ name: "sku", columns: ["sku"], unique: true, sparse: false, background: false }],
});
const source = await new DataSource({ type: "mongodb", url: uri, entities: [Product], synchronize: true }).initialize();
const products = source.getMongoRepository(Product);

await step("save, a unique index, pages", async () => {
  await products.save([1, 2, 3, 4, 5].map((n) => ({ sku: `p${n}`, price: n * 10 })));
  await assert.rejects(products.save({ sku: "p1", price: 0 }), { code: 11000 });
  const [page, count] = await products.findAndCount({
    where: { price: { $gt: 10 } },
    order: { price: "DESC" },
    skip: 1,
    take: 2,
  });
  assert.deepEqual([page.map((product) => product.sku), count], [["p4", "p3"], 4]);
});
await killNode();
await step("update, remove, aggregate", async () => {
  await products.save({ ...(await products.findOneBy({ sku: "p1" })), price: 15 });
  await products.remove(await products.findOneBy({ sku: "p5" }));
  assert.deepEqual(await products.aggregate([{ $group: { _id: null, sum: { $sum: "$price" } } }]).toArray(), [
    { _id: null, sum: 105 },
  ]);
});
await step("a second synchronization keeps the data", async () => {
  await source.synchronize();
  assert.equal(await products.count(), 4);
});
done();
