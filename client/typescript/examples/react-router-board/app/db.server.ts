import { createDatabaseSessionStorage, sharedClient } from "impossibledb/react-router";

export const db = sharedClient(process.env.DATABASE_URL ?? "idb://127.0.0.1:7400");

/** The HTTP ports that browsers subscribe through. List several nodes, so that one can fail. */
export const browserUrl = process.env.DATABASE_BROWSER_URL ?? "http://127.0.0.1:7402";

export const sessions = createDatabaseSessionStorage<{ name: string }>(db, {
  cookie: {
    name: "session",
    httpOnly: true,
    sameSite: "lax",
    maxAge: 30 * 24 * 3600,
    // Without a configured secret, sessions end when the server restarts.
    secrets: [process.env.SESSION_SECRET ?? crypto.randomUUID()],
  },
});
