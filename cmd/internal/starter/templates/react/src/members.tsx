import { useClient, useMutation } from "impossibledb/react";
import type { ReactNode } from "react";
import type { List } from "../db/lists_gen";
import { AddForm } from "./add-form";

export function Members({ list, user }: { list: List; user: string }): ReactNode {
  const lists = useClient().collection<List>("lists");
  const add = (name: string) => lists.update(list._id, { $addToSet: { members: name } });
  const remove = useMutation((name: string) => lists.update(list._id, { $pull: { members: name } }));
  // This only hides the controls. db/lists.policy.json enforces the rule.
  const isOwner = list.owner === user;

  return (
    <aside className="card">
      <h2>Members</h2>
      <p role="alert">{remove.error?.message}</p>
      <ul>
        {list.members.map((name) => (
          <li key={name}>
            <span>{name}</span>
            {name === list.owner && <small>owner</small>}
            {name !== list.owner && isOwner && (
              <button type="button" aria-label={`Remove ${name}`} onClick={() => remove.mutate(name)}>
                Remove
              </button>
            )}
          </li>
        ))}
      </ul>
      {isOwner && <AddForm label="New member" onAdd={add} />}
    </aside>
  );
}
