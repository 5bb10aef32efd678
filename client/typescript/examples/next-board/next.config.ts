import type { NextConfig } from "next";

export default {
  cacheComponents: true,
  partialPrefetching: true,
  agentRules: false,
  experimental: { agentUpgrade: false },
  turbopack: { root: import.meta.dirname },
} satisfies NextConfig;
