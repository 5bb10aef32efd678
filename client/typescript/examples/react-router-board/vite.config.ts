import { reactRouter } from "@react-router/dev/vite";
import { defineConfig } from "vite";

export default defineConfig({
  plugins: [reactRouter()],
  // Otherwise Vite finds these during the first page load, and reloads the page.
  optimizeDeps: { include: ["impossibledb", "impossibledb/react", "impossibledb/react-router"] },
});
