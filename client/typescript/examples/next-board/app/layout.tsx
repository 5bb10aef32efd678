import type { Metadata } from "next";
import type { ReactNode } from "react";
import { Icon } from "@/components/icon";
import { Navigation } from "@/components/navigation";
import "./globals.css";

export const metadata: Metadata = { title: "Task board", description: "A shared task board on ImpossibleDB" };

export default function Layout({ children }: { children: ReactNode }): ReactNode {
  return (
    <html lang="en">
      <body>
        <header className="bar">
          <div>
            <span className="brand">
              <Icon name="board" /> Tasks
            </span>
            <Navigation />
          </div>
        </header>
        <main>{children}</main>
      </body>
    </html>
  );
}
