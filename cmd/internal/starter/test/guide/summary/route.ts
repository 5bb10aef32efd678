import { addTask, countTasks } from "../actions";
import { titleOf } from "../cached";

export async function GET(): Promise<Response> {
  return Response.json({ count: await countTasks(), title: await titleOf("first") });
}

export async function POST(): Promise<Response> {
  await addTask("Added");
  return new Response();
}
