"use client";

import { newId } from "impossibledb";
import type { Preloaded } from "impossibledb/react";
import { type ReactNode, useState } from "react";
import { flushSync } from "react-dom";
import { type ColumnId, columns, positionAt, type Task } from "@/lib/tasks";
import { Card } from "./card";
import { Column } from "./column";
import { ConnectionIndicator } from "./database";
import { Icon } from "./icon";
import { useTasks } from "./use-tasks";

export function Board({ preloaded }: { preloaded: Preloaded<Task> }): ReactNode {
  const tasks = useTasks(preloaded);
  const [announcement, announce] = useState("");
  const tasksIn = (column: ColumnId): typeof tasks.all => tasks.all.filter((task) => task.column === column);

  /** Moves a task to an index among the other tasks of a column. */
  function move(id: string, column: (typeof columns)[number] | undefined, index: number): void {
    if (!column || index < 0) return;
    const others = tasksIn(column.id).filter((task) => task._id !== id);
    const place = Math.min(index, others.length);
    // A card in another column is a new element. Render it now, to give it the focus.
    flushSync(() => tasks.change(id, { column: column.id, position: positionAt(others, place) }));
    document.getElementById(`task-${id}`)?.focus();
    announce(`Moved to ${column.name}, position ${place + 1} of ${others.length + 1}`);
  }

  function remove(task: Task): void {
    tasks.remove(task._id);
    document.getElementById(`column-${task.column}`)?.focus();
    announce(`Deleted ${task.title}`);
  }

  return (
    <>
      <div className="heading">
        <div>
          <h1>Product launch</h1>
          <p>Everyone on this page sees your changes as you make them.</p>
        </div>
        {!tasks.queryError && <ConnectionIndicator />}
      </div>

      <div className="columns">
        {columns.map((column, c) => {
          const cards = tasksIn(column.id);
          const position = positionAt(cards, cards.length);
          return (
            <Column
              key={column.id}
              {...column}
              count={cards.length}
              onAdd={(title) => tasks.add({ _id: newId(), title, column: column.id, position })}
              onDrop={(id, index) => move(id, column, index)}
            >
              {cards.map((task, index) => (
                <Card
                  key={task._id}
                  task={task}
                  previous={columns[c - 1]?.name}
                  next={columns[c + 1]?.name}
                  onRename={(title) => tasks.change(task._id, { title })}
                  onMove={(right, down) => move(task._id, columns[c + right], index + down)}
                  onDelete={() => remove(task)}
                />
              ))}
            </Column>
          );
        })}
      </div>

      <p className="help" id="help">
        Drag a card, or focus it and press <kbd>Shift</kbd> with an arrow key. <kbd>Enter</kbd> edits it. A #word
        becomes a label.
      </p>
      <p className="visually-hidden" aria-live="polite">
        {announcement}
      </p>
      {tasks.queryError ? (
        <p role="alert" className="alert">
          Live updates have stopped: {tasks.queryError.message}
        </p>
      ) : (
        tasks.writeError && (
          <p role="alert" className="alert">
            Your change could not be confirmed. The board shows what is saved.
            <button type="button" className="icon" aria-label="Dismiss" onClick={tasks.dismiss}>
              <Icon name="close" />
            </button>
          </p>
        )
      )}
    </>
  );
}
