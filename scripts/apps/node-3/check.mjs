import { once } from "node:events";
import mongodb from "mongodb";
import { assert, done, killNode, step, uri } from "../steps.mjs";

const connect = (address, options) => mongodb.MongoClient.connect(address, { useNewUrlParser: true, ...options });
const client = await connect(uri, { useUnifiedTopology: true });
const db = client.db();
const items = db.collection("items");

async function transfer() {
  const session = client.startSession();
  await session.withTransaction(async () => {
    await items.updateOne({ _id: 1 }, { $inc: { n: -1 } }, { session });
    await items.updateOne({ _id: 2 }, { $inc: { n: 1 } }, { session });
  });
  await session.endSession();
}

await step("documents, cursors, indexes, pipelines", async () => {
  await items.createIndex({ code: 1 }, { unique: true });
  await items.insertMany(Array.from({ length: 300 }, (_, i) => ({ _id: i, code: i, n: 10 })));
  assert.equal((await items.find().batchSize(50).toArray()).length, 300);
  const bulk = await items.bulkWrite([
    { deleteOne: { filter: { _id: 0 } } },
    { updateOne: { filter: { _id: 300 }, update: { $set: { n: 10 } }, upsert: true } },
  ]);
  assert.equal(bulk.deletedCount + bulk.upsertedCount, 2);
  assert.equal((await items.aggregate([{ $group: { _id: null, n: { $sum: "$n" } } }]).next()).n, 3000);
  assert.equal((await items.findOneAndUpdate({ _id: 5 }, { $set: { seen: true } })).value.code, 5);
  assert.equal(await items.estimatedDocumentCount(), 300);
  assert.equal((await db.listCollections().next()).name, "items");
  await assert.rejects(items.insertOne({ code: 1 }), { code: 11000 });
});

await step("SCRAM-SHA-1, and the topology that is the default of version 3", async () => {
  const old = await connect(`${uri}&authMechanism=SCRAM-SHA-1`, {});
  assert.equal(await old.db().collection("items").countDocuments(), 300);
  await old.close();
});

await step("GridFS", async () => {
  const files = new mongodb.GridFSBucket(db);
  const upload = files.openUploadStream("f");
  upload.end(Buffer.alloc(600_000));
  await once(upload, "finish");
  assert.equal(Buffer.concat(await files.openDownloadStreamByName("f").toArray()).length, 600_000);
});

await step("transactions and a change stream across a failover", async () => {
  const { operationTime } = await db.command({ insert: "marks", documents: [{}] });
  const stream = items.watch([], { startAtOperationTime: operationTime });
  await transfer();
  assert.equal((await stream.next()).documentKey._id, 1);
  await killNode();
  await transfer();
  for (const id of [2, 1, 2]) assert.equal((await stream.next()).documentKey._id, id);
  assert.equal((await items.findOne({ _id: 2 })).n, 12);
});

done();
