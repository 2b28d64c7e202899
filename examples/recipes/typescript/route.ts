import { chatRoute } from "./durable-chat.ts";

export const route = (request: Request, session: { tenant: string; user: string }): Promise<Response> =>
  chatRoute(request, { service: "Agent", scope: session.tenant, key: session.user });
