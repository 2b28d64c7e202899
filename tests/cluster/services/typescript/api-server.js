// Stands in for the API server of Kubernetes in `tests/it/surroundings/pods.rs`.
//
// Usage: node api-server.js FOLDER NAME PORT
//
// FOLDER has the certificate NAME, and the `spec` of the StatefulSet of each namespace in NAMESPACE.json. Prints each request.
import { readFileSync } from "node:fs";
import { createServer } from "node:https";

const [folder, name, port] = process.argv.slice(2);
const read = (file) => readFileSync(`${folder}/${file}`);
createServer({ cert: read(`${name}.pem`), key: read(`${name}.key`) }, (request, response) => {
  const [, namespace] = /namespaces\/(\w+)/.exec(request.url);
  console.log(request.url);
  response.end(`{"metadata": {}, "spec": ${read(`${namespace}.json`)}}`);
}).listen(Number(port), "127.0.0.1");
