import { type DragEvent, type ReactNode, type SubmitEvent, useState } from "react";
import { type ColumnId, MAX_TITLE_LENGTH } from "@/lib/tasks";
import { DRAG_TYPE } from "./card";
import { Icon } from "./icon";

interface Props {
  id: ColumnId;
  name: string;
  count: number;
  onAdd: (title: string) => void;
  onDrop: (taskId: string, index: number) => void;
  children: ReactNode;
}

export function Column({ id, name, count, onAdd, onDrop, children }: Props): ReactNode {
  const [title, setTitle] = useState("");
  const [over, setOver] = useState(false);

  function submit(event: SubmitEvent): void {
    event.preventDefault();
    if (title.trim()) onAdd(title.trim());
    setTitle("");
  }

  function dragOver(event: DragEvent): void {
    if (!event.dataTransfer.types.includes(DRAG_TYPE)) return;
    event.preventDefault();
    setOver(true);
  }

  function drop(event: DragEvent): void {
    const taskId = event.dataTransfer.getData(DRAG_TYPE);
    if (!taskId) return;
    event.preventDefault();
    setOver(false);
    const above = [...event.currentTarget.querySelectorAll("li")].filter((card) => {
      const { top, height } = card.getBoundingClientRect();
      return card.dataset.id !== taskId && top + height / 2 < event.clientY;
    });
    onDrop(taskId, above.length);
  }

  return (
    <section
      className={`column ${id} ${over ? "over" : ""}`}
      aria-label={name}
      onDragOver={dragOver}
      onDragLeave={() => setOver(false)}
      onDrop={drop}
    >
      <h2 id={`column-${id}`} tabIndex={-1}>
        {name} <span>{count}</span>
      </h2>
      {count > 0 ? <ul>{children}</ul> : <p className="empty">No tasks</p>}
      <form className="add" onSubmit={submit}>
        <Icon name="plus" />
        <input
          aria-label={`Add a task to ${name}`}
          placeholder="Add a task"
          maxLength={MAX_TITLE_LENGTH}
          value={title}
          onChange={(event) => setTitle(event.target.value)}
        />
      </form>
    </section>
  );
}
