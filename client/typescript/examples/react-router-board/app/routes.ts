import { index, type RouteConfig } from "@react-router/dev/routes";

export default [index("board.tsx")] satisfies RouteConfig;
