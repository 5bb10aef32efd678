import type { Stored } from "impossibledb";
import { type CSSProperties, type KeyboardEvent, type ReactNode, useRef, useState } from "react";
import { flushSync } from "react-dom";
import { MAX_TITLE_LENGTH, type Task } from "@/lib/tasks";
import { Icon } from "./icon";

export const DRAG_TYPE = "application/x-task";

const LABEL = /(?<=\s)#[\p{L}\d-]+/gu;

const steps: Record<string, [right: number, down: number]> = {
  ArrowLeft: [-1, 0],
  ArrowRight: [1, 0],
  ArrowUp: [0, -1],
  ArrowDown: [0, 1],
};

interface Props {
  task: Stored<Task>;
  /** The names of the neighboring columns. */
  previous: string | undefined;
  next: string | undefined;
  onRename: (title: string) => void;
  onMove: (right: number, down: number) => void;
  onDelete: () => void;
}

export function Card({ task, previous, next, onRename, onMove, onDelete }: Props): ReactNode {
  // The title as it was when editing began. Closing the editor unchanged must not undo another user's rename.
  const [editing, setEditing] = useState<string>();
  const button = useRef<HTMLButtonElement>(null);

  function save(text: string): void {
    const title = text.trim();
    if (title && title !== editing) onRename(title);
    setEditing(undefined);
  }

  function editorKey(event: KeyboardEvent<HTMLTextAreaElement>): void {
    if (event.nativeEvent.isComposing || (event.key !== "Enter" && event.key !== "Escape")) return;
    event.preventDefault();
    const editor = event.currentTarget;
    if (event.key === "Escape") editor.value = editor.defaultValue;
    flushSync(() => editor.blur());
    button.current?.focus();
  }

  function cardKey(event: KeyboardEvent): void {
    const step = steps[event.key];
    if (!event.shiftKey || !step) return;
    event.preventDefault();
    onMove(...step);
  }

  return (
    <li
      className="card"
      data-id={task._id}
      draggable={editing === undefined}
      onDragStart={(event) => event.dataTransfer.setData(DRAG_TYPE, task._id)}
    >
      {editing === undefined ? (
        <button
          type="button"
          className="title"
          id={`task-${task._id}`}
          ref={button}
          aria-describedby="help"
          onClick={() => setEditing(task.title)}
          onKeyDown={cardKey}
        >
          {task.title.replace(LABEL, "")}
        </button>
      ) : (
        <textarea
          className="title"
          aria-label="Title"
          ref={selectText}
          defaultValue={editing}
          maxLength={MAX_TITLE_LENGTH}
          onKeyDown={editorKey}
          onBlur={(event) => save(event.target.value)}
        />
      )}
      <footer>
        <p className="labels">
          {[...new Set(task.title.match(LABEL))].map((label) => (
            <span key={label} style={{ "--hue": hueOf(label) } as CSSProperties}>
              {label.slice(1)}
            </span>
          ))}
          {task._version === 0 && <small>Saving…</small>}
        </p>
        {previous && (
          <button type="button" className="icon" aria-label={`Move to ${previous}`} onClick={() => onMove(-1, 0)}>
            <Icon name="left" />
          </button>
        )}
        {next && (
          <button type="button" className="icon" aria-label={`Move to ${next}`} onClick={() => onMove(1, 0)}>
            <Icon name="right" />
          </button>
        )}
        <button type="button" className="icon danger" aria-label="Delete" onClick={onDelete}>
          <Icon name="trash" />
        </button>
      </footer>
    </li>
  );
}

function selectText(editor: HTMLTextAreaElement | null): void {
  editor?.focus();
  editor?.select();
}

function hueOf(label: string): number {
  return [...label].reduce((hue, letter) => (hue * 37 + letter.charCodeAt(0)) % 360, 0);
}
