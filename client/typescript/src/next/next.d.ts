// The parts of Next.js that this folder uses, so that building the SDK does not need the framework. The example
// application runs them against the real one.

declare module "next/cache.js" {
  export function revalidateTag(tag: string, profile: { expire: number }): void;
}

declare module "next/headers.js" {
  interface Cookies {
    get(name: string): { value: string } | undefined;
    set(name: string, value: string, options: { httpOnly: boolean; sameSite: "lax"; maxAge: number }): void;
  }
  export function cookies(): Promise<Cookies>;
}

declare module "next/server.js" {
  export function connection(): Promise<void>;
}
