import type { ReactNode } from "react";

const paths = {
  board: "M3 3v10M8 3v5M13 3v8",
  plus: "M8 3v10M3 8h10",
  left: "M10 3.5 5.5 8l4.5 4.5",
  right: "M6 3.5 10.5 8 6 12.5",
  trash: "M2.5 4.5h11M6 4.5v-2h4v2M4 4.5l.6 9h6.8l.6-9",
  close: "m4 4 8 8m0-8-8 8",
};

export function Icon({ name }: { name: keyof typeof paths }): ReactNode {
  return (
    <svg width="16" height="16" viewBox="0 0 16 16" aria-hidden="true">
      <path d={paths[name]} />
    </svg>
  );
}
