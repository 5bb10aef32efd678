"use client";

import Link from "next/link";
import { usePathname } from "next/navigation";
import type { ReactNode } from "react";

const pages = { "/": "Board", "/summary": "Summary" };

export function Navigation(): ReactNode {
  const current = usePathname();
  return (
    <nav>
      {Object.entries(pages).map(([path, name]) => (
        <Link key={path} href={path} aria-current={path === current ? "page" : undefined}>
          {name}
        </Link>
      ))}
    </nav>
  );
}
