import type { Stored } from "impossibledb";
import { draft, type Preloaded, useMutation, useQuery } from "impossibledb/react";
import { addTask, changeTask, deleteTask } from "@/app/actions";
import type { Task, TaskFields } from "@/lib/tasks";

export interface Tasks {
  all: readonly Stored<Task>[];
  add: (task: Task) => void;
  change: (id: string, fields: TaskFields) => void;
  remove: (id: string) => void;
  /** Why the tasks are no longer live. */
  queryError: Error | undefined;
  /** Why a change was rolled back. */
  writeError: Error | undefined;
  dismiss: () => void;
}

/** All the board's data access: a live query, and three Server Actions with optimistic updates. */
export function useTasks(preloaded: Preloaded<Task>): Tasks {
  const { data, error } = useQuery(preloaded);

  const add = useMutation(addTask, {
    optimistic: (cache, task) => cache.update(preloaded, (tasks) => [...tasks, draft<Task>(task)]),
  });
  const change = useMutation(changeTask, {
    optimistic: (cache, id, fields) =>
      cache.update(preloaded, (tasks) => tasks.map((task) => (task._id === id ? { ...task, ...fields } : task))),
  });
  const remove = useMutation(deleteTask, {
    optimistic: (cache, id) => cache.update(preloaded, (tasks) => tasks.filter((task) => task._id !== id)),
  });

  return {
    all: data.toSorted((a, b) => a.position - b.position),
    add: add.mutate,
    change: change.mutate,
    remove: remove.mutate,
    queryError: error,
    writeError: add.error ?? change.error ?? remove.error,
    dismiss() {
      for (const mutation of [add, change, remove]) mutation.reset();
    },
  };
}
