// Compares this client with MongoDB's driver on one cluster, and checks that its memory stays flat.
// It reads IDB_URL and IDB_TEST_MONGO_URL, and optionally OPERATIONS and ROUND_SECONDS.

import { connect } from "impossibledb";
import { MongoClient } from "mongodb";

const CONCURRENCY = 64;
const KEYS = 10_000;
const ROUNDS = 3;
const MAX_GROWTH = 8 << 20;
const { IDB_URL, IDB_TEST_MONGO_URL, OPERATIONS = "1000000", ROUND_SECONDS = "2" } = process.env;
if (!IDB_URL || !IDB_TEST_MONGO_URL) throw new Error("set IDB_URL and IDB_TEST_MONGO_URL to a running cluster");

type Call = (id: string) => Promise<unknown>;

/** Keeps CONCURRENCY calls in flight while `more` allows, and returns the calls per second. */
async function run(call: Call, more: (started: number) => boolean): Promise<number> {
  const start = performance.now();
  let started = 0;
  const worker = async (): Promise<void> => {
    while (more(started)) await call(`user${started++ % KEYS}`);
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, worker));
  return (started * 1000) / (performance.now() - start);
}

function round(call: Call): Promise<number> {
  const end = performance.now() + Number(ROUND_SECONDS) * 1000;
  return run(call, () => performance.now() < end);
}

async function compare(name: string, own: Call, peer: Call): Promise<void> {
  const rates: [number, number][] = [];
  // The first round warms up both.
  for (let i = 0; i <= ROUNDS; i++) rates.push([await round(own), await round(peer)]);
  const sorted = rates.slice(1).sort(([a, b], [c, d]) => a / b - c / d);
  const [a = 0, b = 0] = sorted[ROUNDS >> 1] ?? [];
  console.log(`${name}: impossibledb ${a.toFixed(0)}/s, mongodb ${b.toFixed(0)}/s, ratio ${(a / b).toFixed(2)}`);
  if (a < b) process.exitCode = 1;
}

function retainedBytes(): number {
  // Dead buffers are released after a collection, and at the latest before the next.
  globalThis.gc?.();
  globalThis.gc?.();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

const user = { name: "Ada Lovelace", email: "ada@example.org", age: 36, tags: ["a", "b"], bio: "x".repeat(200) };
const name = `bench_typescript_${Date.now()}`;
const db = await connect(IDB_URL);
const mongo = await MongoClient.connect(IDB_TEST_MONGO_URL);
const own = db.collection<typeof user>(name);
// The database "idb" has the collections without a dot, so both clients use the same documents.
const peer = mongo.db("idb").collection<typeof user & { _id: string }>(name);
try {
  await own.bulkWrite(Array.from({ length: KEYS }, (_, i) => ({ op: "put", id: `user${i}`, document: user })));
  if (!(await peer.findOne({ _id: "user0" }))) throw new Error("the two URLs are not of the same cluster");
  await compare(
    "get",
    (id) => own.get(id),
    (_id) => peer.findOne({ _id }),
  );
  await compare(
    "put",
    (id) => own.put(id, user),
    (_id) => peer.replaceOne({ _id }, user, { upsert: true }),
  );
  await mongo.close();

  const samples = [];
  for (let tenth = 0; tenth < 10; tenth++) {
    await run(
      (id) => (id.endsWith("0") ? own.put(id, user) : own.get(id)),
      (started) => started < Number(OPERATIONS) / 10,
    );
    samples.push(retainedBytes());
  }
  console.log(`memory in MiB over ${OPERATIONS} operations: ${samples.map((n) => (n / 2 ** 20).toFixed(1)).join(" ")}`);
  if ((samples.at(-1) ?? 0) - (samples[0] ?? 0) > MAX_GROWTH) process.exitCode = 1;
} finally {
  await mongo.close();
  await db.dropCollection(name);
  await db.close();
}
