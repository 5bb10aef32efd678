import "server-only";
import { sharedClient } from "impossibledb/next";
import type { ColumnId, Task } from "./tasks";

/** The server's client. It does all the writing. */
export const db = sharedClient(process.env.DATABASE_URL ?? "idb://127.0.0.1:7400");

/** The HTTP ports that browsers subscribe through. List several nodes, so that one can fail. */
export const browserUrl = process.env.DATABASE_BROWSER_URL ?? "http://127.0.0.1:7402";

export const tasks = db.collection<Task>("tasks");

const samples: [ColumnId, string][] = [
  ["todo", "Write the launch announcement #marketing"],
  ["todo", "Add sign-in with OpenID Connect #backend #security"],
  ["todo", "Check the contrast of the dark theme #design"],
  ["todo", "Plan the next release #backend"],
  ["doing", "Open this page in a second window #demo"],
  ["doing", "Drag this card to another column #demo"],
  ["done", "Start a database #backend"],
  ["done", "Sketch the board #design"],
  ["done", "Choose a name #marketing"],
];

/** Creates the collection with some sample tasks, unless it exists. */
export async function createBoard(): Promise<void> {
  if ((await db.listCollections()).includes("tasks")) return;
  await Promise.all(
    samples.map(([column, title], position) => tasks.put(`sample-${position}`, { title, column, position })),
  );
}
