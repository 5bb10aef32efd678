// With the files of docs/frameworks.md, this directory is a Next.js application.
import { type ReactNode, Suspense } from "react";
import { Database } from "../database";

export default function Layout({ children }: { children: ReactNode }): ReactNode {
  return (
    <html lang="en">
      <body>
        <Suspense>
          <Database>{children}</Database>
        </Suspense>
      </body>
    </html>
  );
}
