import * as restate from "@restatedev/restate-sdk/fetch";
import { order } from "../../../order.ts";

const handle = restate.createEndpointHandler({ services: [order], bidirectional: true });

export const GET = (request: Request): Promise<Response> => handle(request);
export const POST = GET;
