"use server";

import { collectionTag, rememberCommit } from "impossibledb/next";
import type { Committed } from "impossibledb/react";
import { updateTag } from "next/cache";
import { tasks } from "@/lib/db";
import { columns, MAX_TITLE_LENGTH, type Task, type TaskFields } from "@/lib/tasks";

// Anyone can call a Server Action with any arguments. A real application also checks the user here.

export async function addTask({ _id, title, column, position }: Task): Promise<Committed> {
  check({ title, column, position });
  return saved(await tasks.insert({ _id, title, column, position }));
}

export async function changeTask(id: string, fields: TaskFields): Promise<Committed> {
  check(fields);
  // Only the changed fields are written, so a rename and a concurrent move both survive.
  return saved(await tasks.update(id, { $set: fields }));
}

export async function deleteTask(id: string): Promise<Committed> {
  return saved(await tasks.delete(id));
}

/** Lets this user's next page show the write, and tells the browser when its optimistic update can end. */
function saved({ time }: Committed): Promise<Committed> {
  updateTag(collectionTag("tasks"));
  return rememberCommit({ time });
}

function check(fields: TaskFields): void {
  for (const [name, value] of Object.entries(fields)) {
    const valid =
      (name === "title" && typeof value === "string" && value !== "" && value.length <= MAX_TITLE_LENGTH) ||
      (name === "column" && columns.some((column) => column.id === value)) ||
      (name === "position" && Number.isFinite(value));
    if (!valid) throw new Error(`invalid ${name}`);
  }
}
