// Writes by ID outside transactions (docs/protocol.md, "Writes and retries" and "The catalog").

import type { Cluster } from "./cluster.js";
import type { Draft } from "./codec.js";
import type { Connection } from "./connection.js";
import { encode, encodeBody, encodeQuery } from "./documents.js";
import { errorOf, fromResponse, hasCode } from "./errors.js";
import { encodeId, newId, type WireId } from "./id.js";
import { Code, Kind, type WriteItem, type WriteResult } from "./messages_gen.js";
import type { Operation } from "./operation.js";
import { isTransient, WriteAttempts } from "./retry.js";
import type { IdOf, Input, Update, WriteConditions, WriteOptions } from "./types.js";

const OPS = { put: 1, insert: 2, update: 3, upsert: 4, delete: 5, restore: 6 } as const;
const CREATING_OPS: number[] = [OPS.put, OPS.insert, OPS.upsert];
const BATCH_ITEMS = 1000;
const BATCH_BYTES = 2 << 20;

/** One write of a bulk. */
export type Write<T> = WriteConditions &
  (
    | { op: "insert"; document: Input<T> }
    | { op: "put"; id: IdOf<T>; document: Input<T> }
    | { op: "update" | "upsert"; id: IdOf<T>; update: Update<T> }
    | { op: "delete"; id: IdOf<T> }
    | { op: "restore"; id: IdOf<T>; version: number }
  );

export type Item = Draft<WriteItem> & { id: WireId; op: number };

export function itemOf<T>(write: Write<T>, options: WriteOptions = write): Item {
  if (!Object.hasOwn(OPS, write.op)) throw errorOf(Code.BadRequest, `unknown op ${write.op}`);
  // On the wire, 0 means any version.
  if (options.ifVersion === 0) throw errorOf(Code.BadRequest, "versions begin at 1 (use ifExists: false)");
  const id = encodeId(write.op === "insert" ? (write.document?._id ?? newId()) : write.id);
  let body: Uint8Array | undefined;
  if (write.op === "insert" || write.op === "put") body = encodeBody(id, write.document);
  if (write.op === "update" || write.op === "upsert") body = encode(write.update, Code.BadUpdate);
  return {
    op: OPS[write.op],
    id,
    body,
    ifVersion: options.ifVersion,
    cond: options.ifExists === undefined ? 0 : options.ifExists ? 2 : 1,
    restoreVersion: write.op === "restore" ? write.version : 0,
    returnDoc: options.returnDocument,
    arrayFilters: encodeQuery(options.arrayFilters),
  };
}

/** A write and its progress. When `send` returns, it has a result or an error. */
export class PendingWrite extends WriteAttempts {
  result: WriteResult | undefined;
  error: unknown;
  /** The collection's ID, which must not change while the write is in doubt. */
  number = 0;

  constructor(readonly item: Item) {
    super();
  }
}

/** Splits writes into batches that fit a request. */
export function* batches(writes: PendingWrite[]): Iterable<PendingWrite[]> {
  let start = 0;
  let bytes = 0;
  for (const [i, write] of writes.entries()) {
    bytes += write.item.body?.length ?? 0;
    if (i < writes.length - 1 && i + 1 - start < BATCH_ITEMS && bytes < BATCH_BYTES) continue;
    yield writes.slice(start, i + 1);
    start = i + 1;
    bytes = 0;
  }
}

/** Sends one batch, and retries the writes that need it. */
export async function send(
  cluster: Cluster,
  collection: string,
  writes: PendingWrite[],
  operation: Operation,
): Promise<void> {
  let pending = writes;

  const attempt = async (connection: Connection, epoch: bigint): Promise<void> => {
    const number =
      pending.find((write) => write.inDoubt)?.number ??
      cluster.collections.get(collection)?.id ??
      (await resolve(
        cluster,
        collection,
        pending.some(({ item }) => CREATING_OPS.includes(item.op)),
        operation,
      ));
    const items = pending.map((write) => {
      write.number = number;
      write.item.requestId = write.requestId(cluster.clock);
      return write.item;
    });
    operation.check();
    let results: WriteResult[] = [];
    let requestError: unknown;
    try {
      const request = { collection, epoch, direct: epoch > 0n, items, number };
      const [reply] = await connection.call(Kind.Write, request, operation);
      cluster.clock.observe(reply.now);
      results = reply.results;
    } catch (error) {
      requestError = error;
    }

    const again: PendingWrite[] = [];
    for (const [i, write] of pending.entries()) {
      const result = results[i];
      if (result && !result.error) {
        write.result = result;
        cluster.clock.committed(result.time);
        continue;
      }
      write.error = write.failed(result?.error ? fromResponse(result.error) : requestError, cluster.clock);
      const dropped = hasCode(write.error, Code.CollectionNotFound);
      if (dropped) cluster.collections.delete(collection);
      if (dropped && !write.inDoubt) write.error = errorOf(Code.Unavailable, `${collection} was dropped or renamed`);
      if (isTransient(write.error)) again.push(write);
    }
    pending = again;
    if (pending[0]) throw pending[0].error;
  };

  try {
    const only = writes.length === 1 ? writes[0] : undefined;
    await cluster.retry(operation, attempt, only && { collection, id: only.item.id });
  } catch (error) {
    for (const write of pending) write.error = error;
  }
}

/** Looks up a collection's ID, and creates the collection if it may. Errors say nothing about any write. */
export async function resolve(cluster: Cluster, name: string, create: boolean, operation: Operation): Promise<number> {
  const [info] = await cluster.read(Kind.Collection, { name }, operation).catch((error) => {
    if (!create || !hasCode(error, Code.CollectionNotFound)) throw error;
    const requestId = cluster.clock.newRequestId();
    return cluster.read(Kind.CreateCollection, { name, requestId, implicit: true }, operation);
  });
  cluster.collections.set(name, info);
  return info.id;
}
