import { type Preloaded, type Query, useConnectionState, useQuery } from "impossibledb/react";
import { committed, loadQuery, useRevalidateOnChange } from "impossibledb/react-router";
import type { ReactNode, SubmitEvent } from "react";
import { data, Form, useFetcher, useSubmit } from "react-router";
import type { Route } from "./+types/board";
import { db, sessions } from "./db.server";

interface Task {
  title: string;
  column: string;
  position: number;
  author?: string;
}

const columns = { todo: "To do", doing: "In progress", done: "Done" };
const allTasks: Query<Task> = { collection: "tasks", sort: { position: 1 } };

export async function loader({
  request,
}: Route.LoaderArgs): Promise<{ tasks: Preloaded<Task>; open: number; name: string }> {
  const [tasks, open, session] = await Promise.all([
    loadQuery(db, request, allTasks),
    db.collection<Task>("tasks").count({ column: { $ne: "done" } }),
    sessions.getSession(request.headers.get("cookie")),
  ]);
  return { tasks, open, name: session.get("name") ?? "" };
}

export async function action({ request }: Route.ActionArgs): Promise<ReturnType<typeof data>> {
  const form = await request.formData();
  const field = (name: string): string => String(form.get(name) ?? "").slice(0, 200);
  const session = await sessions.getSession(request.headers.get("cookie"));
  const tasks = db.collection<Task>("tasks");

  if (form.has("name")) {
    session.set("name", field("name"));
    return data(null, { headers: { "Set-Cookie": await sessions.commitSession(session) } });
  }
  // Another user may have deleted the task. Unlike a write by ID, a write by filter then does nothing.
  const task = { _id: field("id") };
  if (form.has("delete")) return committed(await tasks.deleteMany(task));
  const place = { column: field("column"), position: Date.now() };
  if (!Object.hasOwn(columns, place.column)) throw data("unknown column", 400);
  if (form.has("id")) return committed(await tasks.updateMany(task, { $set: place }));
  return committed(await tasks.insert({ ...place, title: field("title"), author: session.get("name") ?? "" }));
}

export default function Board({ loaderData }: Route.ComponentProps): ReactNode {
  // The tasks are live. The count comes from the loader, which runs again when they change.
  const { data: tasks, error } = useQuery(loaderData.tasks);
  useRevalidateOnChange(loaderData.tasks);
  const connected = useConnectionState() === "connected";
  const profile = useFetcher();
  return (
    <main>
      <header>
        <h1>Task board</h1>
        <p>{loaderData.open} open</p>
        <p role="status" className={connected && !error ? "live" : undefined}>
          {error?.message ?? (connected ? "Live" : "Connecting…")}
        </p>
        <profile.Form method="post">
          <input name="name" aria-label="Your name" placeholder="Your name" defaultValue={loaderData.name} />
        </profile.Form>
      </header>
      {Object.entries(columns).map(([column, name]) => (
        <section key={column} aria-label={name}>
          <h2>{name}</h2>
          <ul>
            {tasks
              .filter((task) => task.column === column)
              .map((task) => (
                <Card key={task._id} id={task._id} task={task} />
              ))}
          </ul>
          <AddTask column={column} label={`Add a task to ${name}`} />
        </section>
      ))}
    </main>
  );
}

function Card({ id, task }: { id: string; task: Task }): ReactNode {
  const fetcher = useFetcher();
  const others = Object.entries(columns).filter(([column]) => column !== task.column);
  return (
    <li>
      <p>{task.title}</p>
      {task.author && <small>Added by {task.author}</small>}
      <fetcher.Form method="post">
        <input type="hidden" name="id" value={id} />
        {others.map(([column, name]) => (
          <button key={column} type="submit" name="column" value={column} aria-label={`Move to ${name}`}>
            {name}
          </button>
        ))}
        <button type="submit" name="delete">
          Delete
        </button>
      </fetcher.Form>
    </li>
  );
}

function AddTask({ column, label }: { column: string; label: string }): ReactNode {
  const submit = useSubmit();
  function add(event: SubmitEvent<HTMLFormElement>): void {
    event.preventDefault();
    // Each submission gets a fetcher of its own, so a second task does not cancel the first.
    void submit(event.currentTarget, { navigate: false });
    event.currentTarget.reset();
  }
  return (
    <Form method="post" onSubmit={add}>
      <input type="hidden" name="column" value={column} />
      <input name="title" aria-label={label} placeholder="Add a task" maxLength={200} autoComplete="off" required />
    </Form>
  );
}
