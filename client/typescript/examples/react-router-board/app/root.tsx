import { Client } from "impossibledb";
import { DatabaseProvider } from "impossibledb/react";
import { type ReactNode, useState } from "react";
import { Links, Outlet, Scripts } from "react-router";
import type { Route } from "./+types/root";
import { browserUrl } from "./db.server";
import "./app.css";

export function loader(): { url: string } {
  return { url: browserUrl };
}

export default function Root({ loaderData }: Route.ComponentProps): ReactNode {
  const [client] = useState(() => new Client(loaderData.url));
  return (
    <html lang="en">
      <head>
        <meta charSet="utf-8" />
        <meta name="viewport" content="width=device-width, initial-scale=1" />
        <title>Task board</title>
        <link rel="icon" href="data:," />
        <Links />
      </head>
      <body>
        <DatabaseProvider client={client}>
          <Outlet />
        </DatabaseProvider>
        <Scripts />
      </body>
    </html>
  );
}
