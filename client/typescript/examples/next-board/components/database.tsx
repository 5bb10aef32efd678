"use client";

import { Client } from "impossibledb";
import { DatabaseProvider, useConnectionState } from "impossibledb/react";
import type { ReactNode } from "react";

let client: Client | undefined;

/** Provides the browser's client. In a cluster with users, pass it a `token` that may only read. */
export function Database({ url, children }: { url: string; children: ReactNode }): ReactNode {
  client ??= new Client(url); // It connects at its first use, so never during server rendering.
  return <DatabaseProvider client={client}>{children}</DatabaseProvider>;
}

const labels = {
  idle: "Connecting…",
  connecting: "Connecting…",
  connected: "Live",
  reconnecting: "Reconnecting…",
  closed: "Offline",
};

export function ConnectionIndicator(): ReactNode {
  const state = useConnectionState();
  return (
    <p role="status" className={`connection ${state}`}>
      {labels[state]}
    </p>
  );
}
