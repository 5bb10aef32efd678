import type { Client, Document, LiveQuery, Snapshot, Stored, Timestamp } from "../index.js";
import { type Committed, keyOf, type Preloaded, type Query, queryOf } from "./query.js";

export type Result = Snapshot<Stored<Document>>;
type Documents = Result["documents"];
type Edit = (documents: Documents) => Documents;

/** The query results that a mutation can change until the database confirms or rejects it. */
export interface OptimisticCache {
  /** Shows `edit(documents)` as the result of a query, if it is loaded. `edit` must be pure: it can run often. */
  update<T>(
    query: Query<T> | Preloaded<T> | undefined,
    edit: (documents: readonly Stored<T>[]) => readonly Stored<T>[],
  ): void;
}

interface Entry {
  live: LiveQuery<Stored<Document>>;
  unsubscribe: () => void;
  users: number;
  listeners: Set<() => void>;
  /** What the result was made of when the listeners were last called. */
  notified: unknown[];
  expiry?: ReturnType<typeof setTimeout>;
  loading?: Promise<void>;
  /** The last result of `documents`, and its inputs. React needs the same array while nothing changes. */
  view?: { base: Documents; edits: Edit[]; documents: Documents };
}

interface PendingWrite {
  /** That of the live set when the write began. It changes with the user. */
  discardedUntil: Timestamp;
  /** All results from before the write was sent. */
  before: Map<string, Result>;
  edits: { key: string; edit: Edit }[];
  /** The commit timestamp; undefined while the write is in flight. */
  time?: Timestamp;
}

// An unused query stays subscribed for a while: a suspended component has not mounted yet, and users navigate back.
const KEEP_UNUSED_MS = 10_000;
// A failed query stays only until React has rendered the error, so that a retry runs it again.
const KEEP_FAILED_MS = 500;

const NO_DOCUMENTS: Documents = [];

/**
 * The live queries of one client, with optimistic updates on top.
 *
 * An edit is applied only to results that cannot include its write, so no write is shown twice. The commit timestamp
 * decides that. Until it is known, the store keeps showing the results from before the write was sent.
 */
export class Store {
  readonly client: Client;
  readonly #entries = new Map<string, Entry>();
  #writes: PendingWrite[] = [];
  #scheduled = false;

  constructor(client: Client) {
    this.client = client;
  }

  /** Runs a query until the returned function is called. `initial` is a result to start from. */
  subscribe(key: string, initial: Result | undefined, listener: () => void): () => void {
    const entry = this.#retain(key, initial);
    entry.listeners.add(listener);
    return () => {
      entry.listeners.delete(listener);
      this.#release(key, entry);
    };
  }

  /** Starts a query for Suspense. The promise resolves when it has a result or an error. */
  load(key: string): Promise<void> {
    const loading = this.#entries.get(key)?.loading;
    if (loading) return loading;
    const entry = this.#retain(key, undefined);
    const release = (): void => {
      entry.loading = undefined; // A change of the user discards the result.
      this.#release(key, entry);
    };
    entry.loading = entry.live.ready({ timeoutMs: 0 }).then(release, release);
    return entry.loading;
  }

  error(key: string): Error | undefined {
    return this.#entries.get(key)?.live.error;
  }

  /** The documents of a preloaded result, or none if it may be that of an earlier user. */
  preloaded({ documents, time }: Result): Documents {
    return time > this.client.liveSet.discardedUntil ? documents : NO_DOCUMENTS;
  }

  documents(key: string): Documents | undefined {
    const entry = this.#entries.get(key);
    const base = this.#base(key);
    if (!entry || !base) return undefined;
    const edits = this.#edits(key, base);
    if (entry.view?.base !== base.documents || !sameElements(entry.view.edits, edits)) {
      const documents = edits.reduce((result, edit) => edit(result), base.documents);
      entry.view = { base: base.documents, edits, documents };
    }
    return entry.view.documents;
  }

  /** The number of a query's documents without the optimistic edits. */
  storedLength(key: string): number {
    return this.#base(key)?.documents.length ?? 0;
  }

  /** Runs a write. Its optimistic edits are shown until the results include it, or until it fails. */
  async mutate<R>(run: () => Promise<R>, optimistic: (cache: OptimisticCache) => void): Promise<R> {
    const write: PendingWrite = { before: new Map(), edits: [], discardedUntil: this.client.liveSet.discardedUntil };
    for (const [key, { live }] of this.#entries) {
      if (live.current) write.before.set(key, live.current);
    }
    optimistic({
      update(query, edit) {
        if (!query) return; // It is skipped.
        const key = keyOf(query);
        if (write.before.has(key)) write.edits.push({ key, edit: edit as unknown as Edit });
      },
    });
    this.#writes.push(write);
    this.#notify();
    try {
      const result = await run();
      write.time = BigInt((result as Partial<Committed> | undefined)?.time ?? 0);
      for (const { key } of write.edits) {
        // A write that changes no result causes no delivery, so ask for one. The query reports its own errors.
        const delivery = this.#entries.get(key)?.live.ready({ notBefore: write.time });
        delivery?.catch(() => {});
      }
      return result;
    } finally {
      write.time ??= 0n; // Every result is newer, which rolls the edits back.
      this.#notify();
    }
  }

  /** The result that the edits of a query apply to. */
  #base(key: string): Result | undefined {
    const oldest = this.#writes.find((write) => write.time === undefined && write.before.has(key));
    return oldest?.before.get(key) ?? this.#entries.get(key)?.live.current;
  }

  #edits(key: string, base: Result): Edit[] {
    return this.#writes
      .filter((write) => write.time === undefined || write.time > base.time)
      .flatMap((write) => write.edits.filter((one) => one.key === key).map((one) => one.edit));
  }

  #notify(): void {
    const { discardedUntil } = this.client.liveSet;
    this.#writes = this.#writes.filter((write) => write.discardedUntil === discardedUntil);
    this.#writes = this.#writes.filter(
      ({ time, edits }) => time === undefined || edits.some(({ key }) => time > (this.#base(key)?.time ?? time)),
    );
    for (const [key, entry] of this.#entries) {
      const base = this.#base(key);
      const inputs = [entry.live.error, base?.documents, ...(base ? this.#edits(key, base) : [])];
      if (sameElements(entry.notified, inputs)) continue;
      entry.notified = inputs;
      for (const listener of entry.listeners) listener();
    }
  }

  #retain(key: string, initial: Result | undefined): Entry {
    let entry = this.#entries.get(key);
    if (!entry) {
      const { collection, filter, ...options } = queryOf(key);
      const live = this.client.collection(collection).live(filter, { ...options, initial });
      entry = { live, unsubscribe: live.subscribe(this.#onDelivery), users: 0, listeners: new Set(), notified: [] };
      this.#entries.set(key, entry);
    }
    clearTimeout(entry.expiry);
    entry.users++;
    return entry;
  }

  #release(key: string, entry: Entry): void {
    if (--entry.users > 0) return;
    const remove = (): void => {
      this.#entries.delete(key);
      entry.unsubscribe();
    };
    entry.expiry = setTimeout(remove, entry.live.error ? KEEP_FAILED_MS : KEEP_UNUSED_MS);
    entry.expiry.unref?.(); // In Node.js, the timer must not keep a test running.
  }

  // A delivery calls this once for each query. One notification covers them all.
  readonly #onDelivery = (): void => {
    if (this.#scheduled) return;
    this.#scheduled = true;
    queueMicrotask(() => {
      this.#scheduled = false;
      this.#notify();
    });
  };
}

function sameElements<E>(a: readonly E[], b: readonly E[]): boolean {
  return a.length === b.length && a.every((element, i) => element === b[i]);
}
