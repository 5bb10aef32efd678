// Mongoose: models, population, transactions, change streams, and collections with options.
import { once } from "node:events";
import mongoose from "mongoose";
import { assert, done, killNode, step, together, uri } from "../steps.mjs";

const { Schema } = mongoose;
await mongoose.connect(uri);
const collation = { locale: "en", strength: 2 };
const User = mongoose.model(
  "User",
  new Schema({ name: { type: String, unique: true }, balance: Number }, { collation }),
);
const Order = mongoose.model(
  "Order",
  new Schema({ user: { type: Schema.ObjectId, ref: "User" }, items: [String] }, { optimisticConcurrency: true }),
);
const Log = mongoose.model("Log", new Schema({ n: Number }, { capped: { size: 4096, max: 3 } }));

await step("models, a case-insensitive unique index, populate", async () => {
  await Promise.all([User.init(), Order.init(), Log.init()]);
  const [ada] = await User.create([
    { name: "Ada", balance: 100 },
    { name: "Bob", balance: 100 },
  ]);
  await assert.rejects(User.create({ name: "ADA" }), { code: 11000 });
  await Order.create({ user: ada, items: ["tea"] });
  assert.equal((await Order.findOne().populate("user")).user.name, "Ada");
  assert.deepEqual(await User.syncIndexes(), []);
});
await step("a change stream continues after a node is killed", async () => {
  const stream = Order.collection.watch([], { fullDocument: "updateLookup" });
  const changed = once(stream, "change");
  await once(stream, "resumeTokenChanged"); // the stream is open
  await killNode();
  await Order.updateOne({}, { $push: { items: "milk" } });
  assert.deepEqual((await changed)[0].fullDocument.items, ["tea", "milk"]);
  await stream.close();
});
await step("saving a stale document is a VersionError", async () => {
  const [fresh, stale] = [await Order.findOne(), await Order.findOne()];
  await fresh.set({ items: [] }).save();
  await assert.rejects(stale.set({ items: ["jam"] }).save(), { name: "VersionError" });
});
await step("concurrent transfers between two users", async () => {
  await together(5, () =>
    mongoose.connection.transaction(async (session) => {
      for (const [name, amount] of [
        ["ada", -10],
        ["bob", 10],
      ]) {
        const user = await User.findOne({ name }).session(session);
        user.balance += amount;
        await user.save();
      }
    }),
  );
  assert.deepEqual(
    (await User.find().sort("name")).map((user) => user.balance),
    [50, 150],
  );
});
await step("a capped collection keeps the newest", async () => {
  for (let n = 0; n < 5; n++) await Log.create({ n });
  assert.deepEqual(
    (await Log.find().sort({ $natural: -1 })).map((log) => log.n),
    [4, 3, 2],
  );
});
done();
