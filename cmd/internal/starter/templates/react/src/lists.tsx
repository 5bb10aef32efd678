"use client";

import { AuthError, Client } from "impossibledb";
import { DatabaseProvider, type Preloaded, useClient, useConnectionState, useQuery } from "impossibledb/react";
import { type ReactNode, useEffect, useState } from "react";
import type { List } from "../db/lists_gen";
import { AddForm } from "./add-form";
import { Items } from "./items";
import { Members } from "./members";
import { myLists } from "./queries";
import { claimsOf, finishLogin, logIn, logOut } from "./session";

interface Props {
  databaseUrl: string;
  loginUrl: string;
  token: string;
  /** The lists, if a server has rendered the page. */
  preloaded?: Preloaded<List>;
}

export function Welcome({ loginUrl, error }: { loginUrl: string; error?: string }): ReactNode {
  useEffect(() => {
    if (finishLogin()) location.reload();
  }, []);
  return (
    <main className="card welcome">
      <h1>Shared lists</h1>
      <p>Make a list, add your friends, and see their changes at once.</p>
      <p role="alert">{error}</p>
      <button type="button" className="primary" onClick={() => logIn(loginUrl)}>
        Log in
      </button>
    </main>
  );
}

export function App(props: Props): ReactNode {
  const [client] = useState(() => new Client(props.databaseUrl, { token: props.token }));
  return (
    <DatabaseProvider client={client}>
      <Lists {...props} />
    </DatabaseProvider>
  );
}

function Lists({ loginUrl, token, preloaded }: Props): ReactNode {
  const user = claimsOf(token).sub;
  const lists = useClient().collection<List>("lists");
  const connection = useConnectionState();
  const { data, error } = useQuery(preloaded ?? myLists);
  const [selected, select] = useState<string>();
  const open = data?.find((list) => list._id === selected) ?? data?.[0];

  async function create(name: string): Promise<void> {
    const { id } = await lists.insert({ _id: crypto.randomUUID(), name, owner: user, members: [user] });
    select(id);
  }

  if (error instanceof AuthError) return <Welcome loginUrl={loginUrl} error={error.message} />;
  return (
    <>
      <header>
        <h1>Shared lists</h1>
        <small role="status">{connection === "connected" ? "Live" : "Connecting"}</small>
        <b>{user}</b>
        <button type="button" onClick={() => logOut(loginUrl)}>
          Log out
        </button>
      </header>
      <main>
        <nav className="card">
          <h2>Lists</h2>
          <p role="alert">{error?.message}</p>
          {data?.length === 0 && <p>No lists yet</p>}
          <ul>
            {data?.map((list) => (
              <li key={list._id}>
                <button type="button" aria-current={list === open} onClick={() => select(list._id)}>
                  {list.name}
                </button>
              </li>
            ))}
          </ul>
          <AddForm label="New list" onAdd={create} />
        </nav>
        {open && <Items key={open._id} list={open} user={user} />}
        {open && <Members list={open} user={user} />}
      </main>
    </>
  );
}
