import { AuthError } from "impossibledb";
import { preload, sharedClient } from "impossibledb/next";
import { cookies } from "next/headers";
import type { ReactNode } from "react";
import { App, Welcome } from "../src/lists";
import { myLists } from "../src/queries";

// The server has no credentials. It reads as each request's user, so the access policies apply to it too.
const db = sharedClient(process.env.DATABASE_URL ?? "idb://127.0.0.1:7400");
const databaseUrl = process.env.DATABASE_BROWSER_URL ?? "http://127.0.0.1:7402";
const loginUrl = process.env.LOGIN_URL ?? "http://127.0.0.1:7404";

export default async function Page(): Promise<ReactNode> {
  const token = (await cookies()).get("lists-token")?.value;
  if (!token) return <Welcome loginUrl={loginUrl} />;
  try {
    const preloaded = await db.asUser({ token }, (db) => preload(db, myLists));
    return <App databaseUrl={databaseUrl} loginUrl={loginUrl} token={token} preloaded={preloaded} />;
  } catch (error) {
    if (error instanceof AuthError) return <Welcome loginUrl={loginUrl} error="Your login has ended." />;
    throw error;
  }
}
