/** Next.js calls this once when a server starts. */
export async function register(): Promise<void> {
  if (process.env.NEXT_RUNTIME !== "nodejs") return;
  const { revalidateOnChange } = await import("impossibledb/next");
  const { createBoard, db } = await import("@/lib/db");
  await createBoard();
  // Any write to the tasks expires the cached summary, whichever program makes it.
  const url = `http://localhost:${process.env.PORT ?? 3000}/api/revalidate`;
  void revalidateOnChange(db, { collections: ["tasks"], url });
}
