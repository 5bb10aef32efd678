// A task list without a server of its own. The cluster verifies the provider's token, and policy.json limits
// each person to their own tasks: no request of this page has a filter.
import { UserManager } from "oidc-client-ts";

type Config = { database: string; provider: string; issuer: string; clientId: string };
type Task = { _id: string; title: string; done: boolean };
type Patch = { op: "enter" | "change" | "move" | "leave"; from: number; to: number; document: Task };
type Update = { reset?: boolean; patches?: Patch[]; error?: { detail: string } };

const status = document.querySelector("#status") as HTMLElement;
const form = document.querySelector("form") as HTMLFormElement;
const list = document.querySelector("ul") as HTMLElement;

const config: Config = await (await fetch("/config.json")).json();
const logins = new UserManager({ authority: config.issuer, client_id: config.clientId, redirect_uri: `${origin}/` });
if (new URLSearchParams(location.search).has("state")) {
  await logins.signinCallback().catch((error) => {
    status.textContent = `Login failed: ${error.message}`;
    throw error;
  });
  history.replaceState(null, "", "/");
}

/** Returns the ID token and the cluster's name for its user. Without a valid token, it leaves for the provider. */
async function login(): Promise<{ token: string; user: string }> {
  const { id_token: token, profile } = (await logins.getUser()) ?? {};
  if (token && profile && profile.exp * 1000 > Date.now()) return { token, user: `${config.provider}:${profile.sub}` };
  await logins.signinRedirect();
  return new Promise(() => {});
}

async function write(method: string, id: string, body?: object): Promise<void> {
  const response = await fetch(`${config.database}/v1/collections/tasks/documents/${encodeURIComponent(id)}`, {
    method,
    headers: { Authorization: `Bearer ${(await login()).token}`, "Content-Type": "application/json" },
    body: JSON.stringify(body),
  }).catch(() => undefined);
  if (!response?.ok) status.textContent = response ? (await response.json()).detail : "The change may not be saved";
}

function row(task: Task): HTMLElement {
  const done = Object.assign(document.createElement("input"), { type: "checkbox", checked: task.done });
  done.onchange = () => write("PATCH", task._id, { $set: { done: done.checked } });
  const label = document.createElement("label");
  label.append(done, task.title);
  const remove = Object.assign(document.createElement("button"), { textContent: "Delete" });
  remove.onclick = () => write("DELETE", task._id);
  const item = document.createElement("li");
  item.append(label, " ", remove);
  return item;
}

/** Shows the result of a live query, and subscribes again when the connection or the token ends. */
async function subscribe(): Promise<void> {
  const { token, user } = await login();
  const socket = new WebSocket(`${config.database.replace(/^http/, "ws")}/v1/live`);
  const query = { id: 1, collection: "tasks", sort: { title: 1 }, limit: 500 };
  socket.onopen = () => socket.send(JSON.stringify({ token, subscribe: [query] }));
  socket.onclose = () => setTimeout(subscribe, 2000);
  socket.onmessage = (event) => {
    const message: Update & { updates?: Update[] } = JSON.parse(event.data);
    for (const update of message.error ? [message] : (message.updates ?? [])) {
      status.textContent = update.error?.detail ?? `Logged in as ${user}`;
      if (update.error) socket.close();
      if (update.reset) list.replaceChildren();
      for (const patch of update.patches ?? []) {
        if (patch.op !== "enter") list.children[patch.from].remove();
        if (patch.op !== "leave") list.insertBefore(row(patch.document), list.children[patch.to] ?? null);
      }
    }
  };
}

form.onsubmit = async (event) => {
  event.preventDefault();
  const title = new FormData(form).get("title");
  form.reset();
  await write("PUT", crypto.randomUUID(), { title, done: false, owner: (await login()).user });
};

await subscribe();
