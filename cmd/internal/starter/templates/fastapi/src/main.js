// The page draws the results of two live queries, which main.py streams.
import { claimsOf, currentToken, finishLogin, logIn, logOut } from "./session.js";

/** @typedef {{ _id: string, name: string, owner: string, members: string[] }} List */
/** @typedef {{ _id: string, title: string, done: boolean, by: string }} Item */

/** @type {List[]} */
let lists = [];
/** @type {Item[]} */
let items = [];
/** @type {EventSource | undefined} */
let itemEvents;
let selectedId = "";
let openId = "";

/** @param {string} id */
const $ = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
const search = /** @type {HTMLInputElement} */ ($("search"));

/** @type {(tag: string, properties: object, ...children: (Node | string)[]) => HTMLElement} */
function element(tag, properties, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

/** @type {(method: string, path: string, body?: object) => Promise<any>} */
async function api(method, path, body) {
  const headers = { "Content-Type": "application/json" };
  const response = await fetch(`/api/${path}`, { method, headers, body: JSON.stringify(body) });
  const reply = await response.json();
  if (!response.ok) throw new Error(reply.detail);
  $("error").textContent = "";
  return reply;
}

/** @type {(path: string, onResult: (documents: any[]) => void) => EventSource} */
function watch(path, onResult) {
  const events = new EventSource(`/api/${path}`);
  events.onmessage = ({ data }) => {
    $("status").textContent = "Live";
    onResult(JSON.parse(data));
  };
  events.onerror = () => {
    $("status").textContent = "Connecting";
    // The browser reconnects, unless the server has rejected the request.
    if (events.readyState === EventSource.CLOSED) showApp(false);
  };
  return events;
}

/** @param {boolean} loggedIn */
function showApp(loggedIn) {
  $("app").hidden = !loggedIn;
  $("welcome").hidden = loggedIn;
}

/** @param {string} id of the list to open, if the user has it */
function drawLists(id) {
  selectedId = id;
  const open = lists.find((list) => list._id === id) ?? lists.at(0);
  const buttons = lists.map((list) =>
    element("button", { ariaCurrent: list === open, onclick: () => drawLists(list._id) }, list.name),
  );
  $("lists").replaceChildren(...buttons.map((button) => element("li", {}, button)));
  $("members").replaceChildren(...(open?.members.map((name) => memberRow(open, name)) ?? []));
  $("name").textContent = open?.name ?? "";
  $("no-lists").hidden = Boolean(open);
  $("list").hidden = !open;
  $("sharing").hidden = !open;
  $("new-member").hidden = open?.owner !== user;
  if (open?._id === openId) return;

  openId = open?._id ?? "";
  search.value = "";
  drawItems([]);
  itemEvents?.close();
  itemEvents = open && watch(`lists/${openId}/items`, drawItems);
}

/** @param {Item[]} latest */
async function drawItems(latest) {
  items = latest;
  const query = search.value.trim();
  const ids = query ? await api("GET", `lists/${openId}/search?${new URLSearchParams({ query })}`) : undefined;
  if (latest !== items || query !== search.value.trim()) return;
  const focused = document.activeElement?.id;
  $("items").replaceChildren(...items.filter((item) => ids?.includes(item._id) ?? true).map(itemRow));
  $("no-items").hidden = $("items").hasChildNodes();
  if (focused) $(focused)?.focus();
}

/** @param {Item} item */
function itemRow(item) {
  const path = `items/${encodeURIComponent(item._id)}`;
  const onchange = () => api("PATCH", path, { done: !item.done });
  const box = element("input", { id: path, type: "checkbox", checked: item.done, onchange });
  const remove = element("button", { ariaLabel: `Delete ${item.title}`, onclick: () => api("DELETE", path) }, "×");
  return element("li", {}, element("label", {}, box, item.title), element("small", {}, item.by), remove);
}

/** @type {(list: List, name: string) => HTMLElement} */
function memberRow(list, name) {
  const row = element("li", {}, element("span", {}, name));
  const onclick = () => api("DELETE", `lists/${list._id}/members?${new URLSearchParams({ name })}`);
  if (name === list.owner) row.append(element("small", {}, "owner"));
  else if (user === list.owner) row.append(element("button", { ariaLabel: `Remove ${name}`, onclick }, "Remove"));
  return row;
}

/** @type {(id: string, add: (text: string) => Promise<void>) => void} */
function onAdd(id, add) {
  const form = /** @type {HTMLFormElement} */ ($(id));
  form.onsubmit = async (event) => {
    event.preventDefault();
    const text = form.text.value.trim();
    form.reset();
    try {
      if (text) await add(text);
    } catch (error) {
      form.text.value ||= text;
      throw error;
    }
  };
}

addEventListener("unhandledrejection", (event) => {
  event.preventDefault();
  $("error").textContent = event.reason.message;
});

finishLogin();
const user = claimsOf(currentToken() ?? "").sub;
const { loginUrl } = await api("GET", "config");
$("user").textContent = user;
$("log-in").onclick = () => logIn(loginUrl);
$("log-out").onclick = () => logOut(loginUrl);
search.oninput = () => drawItems(items);
onAdd("new-list", async (name) => drawLists(await api("POST", "lists", { name, owner: user })));
onAdd("new-item", (title) => api("POST", "items", { list: openId, title, by: user }));
onAdd("new-member", (name) => api("PUT", `lists/${openId}/members`, { name }));

showApp(Boolean(user));
if (user) {
  watch("lists", (latest) => {
    lists = latest;
    drawLists(selectedId);
  });
}
