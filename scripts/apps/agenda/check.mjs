// Agenda: two workers share a queue of jobs.
import { MongoBackend } from "@agendajs/mongo-backend";
import { Agenda } from "agenda";
import { assert, done, killNode, step, until, uri } from "../steps.mjs";

const runs = [];
const workers = ["a", "b"].map((name) => {
  const agenda = new Agenda({ name, backend: new MongoBackend({ address: uri }), processEvery: 200 });
  agenda.on("error", (error) => console.log(name, error.message));
  agenda.define("record", async (job) => {
    runs.push(job.attrs.data.n);
  });
  agenda.define("fail", async () => {
    throw new Error("planned failure");
  });
  return agenda;
});
const [agenda] = workers;
const jobs = async (name) => (await agenda.queryJobs({ name })).jobs;

async function runTen(first) {
  const numbers = Array.from({ length: 10 }, (_, i) => first + i);
  for (const n of numbers) await agenda.now("record", { n });
  await until(
    "ten finished jobs",
    async () => (await jobs("record")).filter((job) => job.lastFinishedAt).length === first + 10,
  );
  assert.deepEqual(
    runs.splice(0).sort((a, b) => a - b),
    numbers,
  );
}

await step("each job runs once", async () => {
  for (const worker of workers) await worker.start();
  await runTen(0);
});
await killNode();
await step("the same workers run more jobs", () => runTen(10));
await step("a failure is recorded", async () => {
  await agenda.now("fail");
  await until("the failure", async () => (await jobs("fail"))[0].failReason === "planned failure");
});
await step("a unique job is stored once, and can be cancelled", async () => {
  for (let i = 0; i < 2; i++)
    await agenda.create("later", { n: 1 }).unique({ "data.n": 1 }).schedule("in 1 hour").save();
  assert.equal(await agenda.cancel({ name: "later" }), 1);
});
done();
