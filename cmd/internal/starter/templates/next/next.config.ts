import type { NextConfig } from "next";

export default {
  agentRules: false,
  experimental: { agentUpgrade: false },
  turbopack: { root: import.meta.dirname },
} satisfies NextConfig;
