import { useMutation } from "impossibledb/react";
import { type ReactNode, type SyntheticEvent, useState } from "react";

/** A field that submits its text, and gets it back if the write fails. */
export function AddForm({ label, onAdd }: { label: string; onAdd: (text: string) => Promise<unknown> }): ReactNode {
  const [text, setText] = useState("");
  const add = useMutation(onAdd);

  function submit(event: SyntheticEvent): void {
    event.preventDefault();
    if (!text.trim()) return;
    setText("");
    add.mutateAsync(text.trim()).catch(() => setText((newer) => newer || text));
  }

  return (
    <>
      <form onSubmit={submit}>
        <input aria-label={label} placeholder={label} value={text} onChange={(event) => setText(event.target.value)} />
        <button type="submit" className="primary">
          Add
        </button>
      </form>
      <p role="alert">{add.error?.message}</p>
    </>
  );
}
