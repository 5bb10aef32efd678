import { defineConfig } from "vite";

export default defineConfig({
  clearScreen: false,
  server: {
    // The database allows only this origin.
    port: 3000,
    strictPort: true,
    // .idb has the data and the administrator's password.
    fs: { allow: ["index.html", "src", "node_modules"] },
    watch: { ignored: ["**/.idb/**"] },
  },
});
