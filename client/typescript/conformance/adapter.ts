// The adapter of the conformance suite: testdata/conformance/README.md has its contract.

import { createInterface } from "node:readline";
import {
  type AnyEvent,
  BulkWriteError,
  Client,
  type Document,
  type EncryptedFields,
  type Filter,
  fromExtendedJson,
  IdbError,
  type IdOf,
  type IndexKeys,
  localMasterKey,
  type Sort,
  type Stored,
  type Transaction,
  toExtendedJson,
  type Update,
  type Write,
} from "impossibledb";

interface Request {
  op: string;
  url: string;
  token?: string;
  user?: string;
  password: string;
  size: number;
  operator: string;
  kind?: string;
  settings?: Document;
  timeoutMs?: number;
  collection: string;
  id: IdOf<Document>;
  ids: IdOf<Document>[];
  at?: string;
  document: Document;
  update: Update<Document>;
  ifVersion?: number;
  writes: Request[];
  steps: Request[];
  filter: Filter<Document>;
  sort?: Sort<Document>;
  projection?: Document;
  skip?: number;
  limit?: number;
  pipeline: Document[];
  name: string;
  keys: IndexKeys<Document>;
  unique?: boolean;
  stream: string;
  expectedVersion?: number;
  events: AnyEvent[];
  from: number;
  masterKeys?: string[];
  key: string;
  fields: EncryptedFields;
  field: string;
  value: unknown;
}

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const subscriptions = new Map<string, { next(): Promise<unknown>; close(): unknown }>();
let db: Client;
let url: string;

function respond(response: unknown): void {
  console.log(JSON.stringify(toExtendedJson(response)));
}

function show(document: Stored<Document> | null | undefined): { id: unknown; version: number; body: Document } | null {
  if (!document) return null;
  const { _id, _version, _createdAt, _updatedAt, ...body } = document;
  // A projection can omit the version.
  return { id: _id, version: _version ?? 0, body };
}

async function collect<T, R>(values: AsyncIterable<T>, convert: (value: T) => R): Promise<R[]> {
  const results = [];
  for await (const value of values) results.push(convert(value));
  return results;
}

function findOptions({ sort, projection, skip, limit, at }: Request): object {
  return { sort, projection, skip, limit, at: at ? BigInt(at) : undefined };
}

/** Runs the operations that a client and a transaction have in common. */
async function shared(scope: Client | Transaction, r: Request): Promise<unknown> {
  const collection = scope.collection(r.collection);
  const conditions = { ifVersion: r.ifVersion };
  switch (r.op) {
    case "get":
      return show(await collection.get(r.id, findOptions(r)));
    case "find":
      return collect(collection.find(r.filter, findOptions(r)), show);
    case "aggregate":
      return collection.aggregate(r.pipeline).toArray();
    case "append":
      return (await scope.streams(r.collection).append(r.stream, r.events, { expectedVersion: r.expectedVersion }))
        .version;
    case "put":
      return collection.put(r.id, r.document, conditions);
    case "insert":
      return collection.insert({ _id: r.id, ...r.document }, conditions);
    case "update":
    case "upsert":
      return collection[r.op](r.id, r.update, conditions);
    case "delete":
      return collection.delete(r.id, conditions);
  }
  throw new Error(`unknown op ${r.op}`);
}

const WRITES = ["put", "insert", "update", "upsert", "delete"];

function transaction(r: Request): Promise<unknown[]> {
  let attempts = 0;
  return db.transaction(async (tx) => {
    attempts++;
    const results = [];
    for (const step of r.steps) {
      if (step.op === "fail") throw new Error("the application failed");
      if (step.op === "pause" && attempts === 1) {
        respond({ result: "paused" });
        await lines.next();
      }
      const result =
        step.op === "pause" ? null : await shared(tx, { ...step, collection: step.collection ?? r.collection });
      results.push(WRITES.includes(step.op) ? null : result);
    }
    return results;
  });
}

async function bulk(r: Request): Promise<unknown[]> {
  const writes = r.writes.map(
    (write) => ({ ...write, document: { _id: write.id, ...write.document } }) as Write<Document>,
  );
  const results = await db
    .collection(r.collection)
    .bulkWrite(writes)
    .catch((error) => (error instanceof BulkWriteError ? error.results : Promise.reject(error)));
  return results.map((result) =>
    result instanceof Error ? { code: (result as IdbError).code } : { version: result.version },
  );
}

async function encrypted(r: Request, secrets: string[]): Promise<unknown> {
  const masterKeys = await Promise.all(secrets.map((secret) => localMasterKey(Buffer.from(secret))));
  const fields = db.fieldEncryption({ masterKeys });
  const collection = db.collection(r.collection);
  switch (r.op) {
    case "createVault":
      return fields.createVault();
    case "deleteKey":
      return fields.deleteKey(r.key);
    case "rewrapKeys":
      return fields.rewrapKeys();
    case "put":
      return execute({
        ...r,
        masterKeys: undefined,
        document: await fields.encryptDocument(r.key, r.fields, r.document),
      });
    case "count":
      return collection.count({ [r.field]: await fields.filterValue(r.key, r.field, r.value) });
  }
  return fields.decryptDocument(show(await collection.get(r.id, findOptions(r)))?.body ?? {});
}

async function execute(r: Request): Promise<unknown> {
  if (r.op === "connect") {
    await db?.close();
    url = r.url;
    db = new Client(r.url, { token: r.token, timeoutMs: r.timeoutMs });
    await db.connect();
    return null;
  }
  if (r.masterKeys) return encrypted(r, r.masterKeys);
  const collection = db.collection(r.collection);
  const credentials = r.user ? { user: r.user, password: r.password } : { token: r.token };
  switch (r.op) {
    case "login":
      return db.login(credentials);
    case "logout":
      return db.logout();
    case "findAs":
      return db.asUser(credentials, (user) => shared(user, { ...r, op: "find" }));
    case "writeBack": {
      const exact = new Client(url, { exactNumbers: true });
      await collection.put(r.id, (await exact.collection(r.collection).get(r.id)) ?? {});
      return exact.close();
    }
    case "countByTimes": {
      const found = await collection.get(r.id);
      if (!found) throw new Error("no document");
      return collection.count({
        _createdAt: { $in: [found._createdAt] },
        _updatedAt: { [r.operator]: found._updatedAt },
      });
    }
    case "pages": {
      const pages = [];
      let cursor: string | undefined;
      do {
        const page = await collection.findPage(r.filter, { sort: r.sort, size: r.size, cursor });
        pages.push(page.documents.map(({ _id }) => _id));
        cursor = page.cursor;
      } while (cursor);
      return pages;
    }
    case "getMany":
      return (await collection.getMany(r.ids)).map(show);
    case "bulk":
      return bulk(r);
    case "updateMany":
      return (await collection.updateMany(r.filter, r.update)).modified;
    case "deleteMany":
      return (await collection.deleteMany(r.filter)).modified;
    case "count":
      return collection.count(r.filter);
    case "history":
      return collect(collection.history(r.id), ({ version, document }) => ({
        version,
        body: show(document)?.body ?? null,
      }));
    case "createIndex":
      await collection.createIndex(r.keys, { name: r.name, unique: r.unique, kind: r.kind, settings: r.settings });
      return null;
    case "dropIndex":
      return collection.dropIndex(r.name);
    case "indexes":
      return (await collection.indexes()).map(({ name }) => name);
    case "call":
      return db.call(r.name, r.value);
    case "readStream":
      return collect(db.streams(r.collection).read(r.stream, { from: r.from }), ({ version, type, data }) => ({
        sequence: version,
        type,
        data,
      }));
    case "transaction":
      return transaction(r);
    case "watch": {
      const feed = await collection.watch();
      const next = async (): Promise<unknown> => {
        for await (const { id, version, document } of feed) {
          if (version) return { id, version, body: show(document)?.body ?? null };
        }
      };
      subscriptions.set(r.name, { next, close: () => feed.close() });
      return null;
    }
    case "live": {
      const results = collection.live(r.filter, findOptions(r))[Symbol.asyncIterator]();
      const next = async (): Promise<unknown> => (await results.next()).value.documents.map(show);
      const pending = [await next()];
      subscriptions.set(r.name, { next: async () => pending.pop() ?? next(), close: () => results.return?.() });
      return null;
    }
    case "next":
      return subscriptions.get(r.name)?.next();
    case "close":
      await subscriptions.get(r.name)?.close();
      return null;
  }
  const result = await shared(db, r);
  if (!WRITES.includes(r.op)) return result;
  const { version, time } = result as { version: number; time: bigint };
  return { version, time: String(time) };
}

for (let line = await lines.next(); !line.done; line = await lines.next()) {
  try {
    respond({ result: (await execute(fromExtendedJson(JSON.parse(line.value)))) ?? null });
  } catch (error) {
    const { code = 0, outcomeUnknown = false } = error instanceof IdbError ? error : {};
    respond({ error: { code, unknown: outcomeUnknown, message: String(error) } });
  }
}
process.exit();
