// Better Auth owns the accounts, passwords, sessions and signing keys. It stores them in idb, through the MongoDB port.
import { betterAuth } from "better-auth";
import { mongodbAdapter } from "better-auth/adapters/mongodb";
import { APIError } from "better-auth/api";
import { jwt, username } from "better-auth/plugins";
import { MongoClient } from "mongodb";

/** @param {string} name */
export function setting(name) {
  const value = process.env[name];
  if (!value) throw new Error(`${name} is not set (add it to .env; README.md lists the variables)`);
  return value;
}

export const issuer = new URL(setting("LOGIN_URL")).origin;

const client = new MongoClient(setting("MONGODB_URL"));
const db = client.db("auth");
// Two concurrent sign-ups must not get the same name.
await db.collection("user").createIndex({ username: 1 }, { unique: true });
await db.collection("user").createIndex({ email: 1 }, { unique: true });
await db.collection("session").createIndex({ token: 1 }, { unique: true });
await db.collection("account").createIndex({ userId: 1 });

export const auth = betterAuth({
  baseURL: issuer,
  secret: setting("BETTER_AUTH_SECRET"),
  database: mongodbAdapter(db, { client }),
  emailAndPassword: { enabled: true },
  telemetry: { enabled: false },
  plugins: [
    username(),
    jwt({
      jwt: {
        issuer,
        audience: "idb",
        expirationTime: "1h",
        getSubject: ({ user }) => user.username,
        definePayload: () => ({}),
      },
    }),
  ],

  // Lists name their members by username, so every user needs one, and cannot change it.
  disabledPaths: ["/update-user"],
  databaseHooks: {
    user: {
      create: {
        before: async (user) => {
          if (!user.username) throw new APIError("BAD_REQUEST", { message: "A username is required" });
        },
      },
    },
  },
});
