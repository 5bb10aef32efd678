import type { Cluster } from "./cluster.js";
import { encodeQuery } from "./documents.js";
import { errorOf } from "./errors.js";
import { Code, type IndexInfo, Kind } from "./messages_gen.js";
import type { CallOptions, Document, Filter, Path, Stored } from "./types.js";
import { resolve } from "./writes.js";

const DROP = 1;

export type IndexKeys<T> = { [P in Path<Stored<T>> | `${string}$**`]?: 1 | -1 | "hashed" };

/** See docs/indexes.md. */
export interface IndexOptions<T> extends CallOptions {
  name?: string;
  unique?: boolean;
  sparse?: boolean;
  hidden?: boolean;
  global?: boolean;
  /** Indexes only the matching documents. */
  partialFilter?: Filter<T>;
  expireAfterSeconds?: number;
  collation?: Document;
  /** More fields to store in each entry. */
  include?: readonly string[];
  /** A kind of index, such as "2dsphere", and its settings. */
  kind?: string;
  settings?: Document;
  wait?: boolean;
}

export interface IndexDescription {
  name: string;
  keys: Record<string, 1 | -1 | "hashed">;
  unique: boolean;
  /** Queries can use the index. */
  ready: boolean;
  /** Why its build has failed. */
  error?: string;
}

export async function createIndex<T>(
  cluster: Cluster,
  collection: string,
  keys: IndexKeys<T>,
  options: IndexOptions<T>,
): Promise<string> {
  const fields = Object.entries(keys).map(([path, order]) => {
    if (order !== 1 && order !== -1 && order !== "hashed")
      throw errorOf(Code.BadIndex, `${path} must be 1, -1 or "hashed"`);
    return { path, descending: order === -1, hashed: order === "hashed" };
  });
  const { name, unique, sparse, hidden, global, include, kind, expireAfterSeconds } = options;
  const spec = {
    ...{ name, unique, sparse, hidden, global, include, kind, fields },
    partial: encodeQuery(options.partialFilter),
    collation: encodeQuery(options.collation),
    options: encodeQuery(options.settings),
    expires: expireAfterSeconds !== undefined,
    expireAfter: expireAfterSeconds,
  };
  await resolve(cluster, collection, true, cluster.operation(options));
  const [info] = await cluster.write(Kind.CreateIndex, { collection, spec }, options);
  const build = cluster.operation({ signal: options.signal, timeoutMs: options.timeoutMs ?? 0 });
  for (let n = 2; options.wait ?? true; n++) {
    const index = (await listIndexes(cluster, collection, options)).find(({ name }) => name === info.spec.name);
    if (!index) throw errorOf(Code.IndexNotFound, `the index ${info.spec.name} was dropped during its build`);
    if (index.error) {
      const code = index.error.includes(" does not fit the index ") ? Code.WriteRejected : Code.DuplicateValue;
      throw errorOf(code, `the build of index ${index.name} failed: ${index.error}`);
    }
    if (index.ready) break;
    build.lastError = `the build of index ${index.name} continues`;
    await build.backoff(n);
  }
  return info.spec.name;
}

export async function dropIndex(
  cluster: Cluster,
  collection: string,
  name: string,
  options: CallOptions,
): Promise<void> {
  await cluster.write(Kind.ChangeIndex, { collection, name, change: DROP }, options);
}

export async function listIndexes(
  cluster: Cluster,
  collection: string,
  options: CallOptions,
): Promise<IndexDescription[]> {
  const [reply] = await cluster.read(Kind.Indexes, { collection }, cluster.operation(options));
  return reply.indexes.map(describe);
}

function describe({ spec, building, failed }: IndexInfo): IndexDescription {
  const keys = spec.fields.map(({ path, hashed, descending }) => [path, hashed ? "hashed" : descending ? -1 : 1]);
  const ready = building.length === 0 && !failed;
  return {
    name: spec.name,
    keys: Object.fromEntries(keys),
    unique: spec.unique,
    ready,
    ...(failed && { error: failed }),
  };
}
