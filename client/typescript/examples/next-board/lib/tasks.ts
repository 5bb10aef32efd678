import type { Query } from "impossibledb/react";

export const columns = [
  { id: "todo", name: "To do" },
  { id: "doing", name: "In progress" },
  { id: "done", name: "Done" },
] as const;

export type ColumnId = (typeof columns)[number]["id"];

export interface Task {
  _id: string;
  title: string;
  column: ColumnId;
  /** The order within the column. A moved task gets a number between those of its neighbors. */
  position: number;
}

export type TaskFields = Partial<Omit<Task, "_id">>;

export const MAX_TITLE_LENGTH = 200;

export const allTasks: Query<Task> = { collection: "tasks", sort: { position: 1 } };

/** The position that puts a task at an index of a sorted column. */
export function positionAt(column: readonly Task[], index: number): number {
  const before = column[index - 1]?.position;
  const after = column[index]?.position;
  if (before === undefined) return (after ?? 1) - 1;
  return after === undefined ? before + 1 : (before + after) / 2;
}
