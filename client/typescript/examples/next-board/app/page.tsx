import { preload } from "impossibledb/next";
import { connection } from "next/server";
import { type ReactNode, Suspense } from "react";
import { Board } from "@/components/board";
import { Database } from "@/components/database";
import { browserUrl, db } from "@/lib/db";
import { allTasks } from "@/lib/tasks";

export default function Page(): ReactNode {
  return (
    <Suspense>
      <PreloadedBoard />
    </Suspense>
  );
}

async function PreloadedBoard(): Promise<ReactNode> {
  await connection(); // Render for each request, not during the build.
  const preloaded = await preload(db, allTasks);
  return (
    <Database url={browserUrl}>
      <Board preloaded={preloaded} />
    </Database>
  );
}
