import { revalidationHandler } from "impossibledb/next";

export const POST = revalidationHandler();
