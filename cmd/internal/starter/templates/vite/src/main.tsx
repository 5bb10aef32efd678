import { createRoot } from "react-dom/client";
import { App, Welcome } from "./lists";
import { currentToken, finishLogin } from "./session";

const databaseUrl = import.meta.env.VITE_DATABASE_URL ?? "http://127.0.0.1:7402";
const loginUrl = import.meta.env.VITE_LOGIN_URL ?? "http://127.0.0.1:7404";

finishLogin();
const token = currentToken();
const root = createRoot(document.getElementById("root") as HTMLElement);
root.render(
  token ? <App databaseUrl={databaseUrl} loginUrl={loginUrl} token={token} /> : <Welcome loginUrl={loginUrl} />,
);
