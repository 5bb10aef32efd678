import type { Platform } from "./socket.js";

export const platform: Platform = { defer: (callback) => queueMicrotask(callback) };
