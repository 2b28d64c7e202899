// The protocol's own tests. tests/it/streams/outside.rs runs them.
import { runConformanceTests } from "@durable-streams/server-conformance-tests";
import { balance } from "./balancer.js";

runConformanceTests({ baseUrl: `${await balance()}/api/v1/streams/Chat/ada` });
