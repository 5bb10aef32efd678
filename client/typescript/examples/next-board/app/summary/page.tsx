import { collectionTag, lastCommit } from "impossibledb/next";
import { cacheLife, cacheTag } from "next/cache";
import { connection } from "next/server";
import { type ReactNode, Suspense } from "react";
import { tasks } from "@/lib/db";
import { columns } from "@/lib/tasks";

export default function Page(): ReactNode {
  return (
    <>
      <div className="heading">
        <div>
          <h1>Summary</h1>
          <p>These counts are cached on the server until a task changes.</p>
        </div>
      </div>
      <Suspense>
        <Totals />
      </Suspense>
      <Suspense>
        <RecentChanges />
      </Suspense>
    </>
  );
}

async function countTasks(): Promise<number[]> {
  "use cache";
  cacheLife("max");
  cacheTag(collectionTag("tasks"));
  return Promise.all(columns.map(({ id }) => tasks.count({ column: id })));
}

async function Totals(): Promise<ReactNode> {
  await connection(); // Render for each request, not during the build.
  const counts = await countTasks();
  return (
    <>
      <div className="shares">
        {columns.map(({ id }, i) => (
          <span key={id} className={id} style={{ flexGrow: counts[i] }} />
        ))}
      </div>
      <div className="columns">
        {columns.map(({ id, name }, i) => (
          <section key={id} className={`column ${id}`} aria-label={name}>
            <h2>{name}</h2>
            <p className="total">{counts[i]}</p>
          </section>
        ))}
      </div>
    </>
  );
}

async function RecentChanges(): Promise<ReactNode> {
  // Any replica can serve a stale read. The commit token makes it include this user's own writes.
  const notBefore = await lastCommit();
  const recent = await tasks.find({}, { sort: { _updatedAt: -1 }, limit: 5, level: "stale", notBefore }).toArray();
  return (
    <section className="recent" aria-label="Recently changed">
      <h3>Recently changed</h3>
      <ol>
        {recent.map((task) => (
          <li key={task._id} className={task.column}>
            {task.title}
          </li>
        ))}
      </ol>
    </section>
  );
}
