import { connect, rpc } from "@restatedev/restate-sdk-clients";
import { reports } from "./tasks.ts";

const url = process.env.ABIDE_INGRESS_URL ?? "http://localhost:8080";
const admin = process.env.ABIDE_ADMIN_URL ?? "http://localhost:9070";

export async function enqueue(name: string, seconds = 0): Promise<string> {
  const queue = connect({ url }).serviceSendClient(reports);
  const task = await queue.build(name, rpc.sendOpts({ idempotencyKey: name, delay: { seconds } }));
  return task.invocationId;
}

// A task that has failed keeps that result. After a repair, the failure names the invocation that has taken over.
export async function result(id: string): Promise<Response> {
  const response = await fetch(`${url}/restate/attach/${id}`);
  if (response.headers.get("x-restate-error-source") !== "invocation") return response;
  const { restartedAs } = await response.clone().json();
  return restartedAs ? result(restartedAs) : response;
}

// A batch skips a task that is already cancelled, so this request is safe to repeat.
export const cancel = (id: string): Promise<Response> =>
  fetch(`${admin}/internal/invocations_batch_operations/cancel`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ invocation_ids: [id] }),
  });
