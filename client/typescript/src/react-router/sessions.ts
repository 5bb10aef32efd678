import {
  createSessionStorage,
  type FlashSessionData,
  type SessionData,
  type SessionIdStorageStrategy,
  type SessionStorage,
} from "react-router";
import { type Client, NotFoundError } from "../index.js";

export interface SessionStorageOptions {
  /** The cookie for the session ID, or its options. Its `maxAge` or `expires` also ends the stored session. */
  cookie?: SessionIdStorageStrategy["cookie"];
  /** "sessions" by default. A TTL index on `expiresAt` removes its expired documents. */
  collection?: string;
}

interface StoredSession {
  data: SessionData;
  expiresAt: Date | null;
}

/** Stores sessions as documents. Reads are strict, so a logout takes effect on all servers at once. */
export function createDatabaseSessionStorage<Data = SessionData, FlashData = Data>(
  db: Client,
  { cookie, collection = "sessions" }: SessionStorageOptions = {},
): SessionStorage<Data, FlashData> {
  const sessions = db.collection<StoredSession>(collection);
  return createSessionStorage<Data, FlashData>({
    cookie,
    async createData(data, expires) {
      const id = crypto.randomUUID();
      await sessions.put(id, { data, expiresAt: expires ?? null }, { ifExists: false });
      return id;
    },
    async readData(id) {
      const session = await sessions.get(id).catch(ignoreNotFound);
      if (!session || (session.expiresAt && session.expiresAt <= new Date())) return null;
      return session.data as FlashSessionData<Data, FlashData>;
    },
    async updateData(id, data, expires) {
      await sessions.put(id, { data, expiresAt: expires ?? null });
    },
    async deleteData(id) {
      // A session that was never committed has no ID.
      if (id) await sessions.delete(id).catch(ignoreNotFound);
    },
  });
}

function ignoreNotFound(error: unknown): null {
  if (error instanceof NotFoundError) return null;
  throw error;
}
