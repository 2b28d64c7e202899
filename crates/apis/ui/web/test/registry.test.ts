/** Forms for JSON Schemas, calls of handlers, and what registering would change. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { changesOf } from "../src/components/register";
import { contentTypeOf, toCommand } from "../src/data/call";
import type { Deployment } from "../src/data/deployments";
import { type Instance, arePreserved, registeredName, withDeployments } from "../src/data/instances";
import type { Handler, Service } from "../src/data/services";
import { InvalidField, canHold, hasForm, read, write } from "../src/pages/service/schema";
import { compact, parse, print } from "../src/values/json";

const schema = {
    $defs: {
        Item: {
            type: "object",
            required: ["sku"],
            properties: { sku: { type: "string" }, count: { type: "integer" } },
        },
    },
    type: "object",
    required: ["id", "items"],
    properties: {
        id: { type: "integer" },
        items: { type: "array", items: { $ref: "#/$defs/Item" } },
        mode: { enum: ["fast", "cheap"] },
        note: { anyOf: [{ type: "string" }, { type: "null" }] },
        address: { type: "object", properties: { city: { type: "string" } } },
        extra: {},
    },
};

test("a form writes what was entered and leaves out the rest", () => {
    const draft = { ...(read(schema, schema) as object), id: "12807345345345345345", items: [{ sku: "A", count: "" }] };
    assert.equal(
        print(write(schema, schema, draft)).replace(/\s/g, ""),
        `{"id":12807345345345345345,"items":[{"sku":"A"}]}`,
    );
});

test("a value keeps its digits on the way through a form", () => {
    const text = `{"id":12807345345345345345,"items":[{"sku":"A","count":2}],"mode":"fast","note":"n","address":{"city":"Ulm"},"extra":[1.50]}`;
    assert.equal(compact(print(write(schema, schema, read(schema, schema, parse(text))))), text);
});

test("a form takes only the JSON that it would send again", () => {
    const held = [`{"id":1,"items":[]}`, `{"id":1,"items":[],"address":{"city":"Ulm"},"extra":null}`];
    for (const text of held) {
        assert.ok(canHold(schema, parse(text)), text);
        assert.equal(compact(print(write(schema, schema, read(schema, schema, parse(text))))), text);
    }
    const lost = [
        `{"address":null}`,
        `{"address":{}}`,
        `{"other":1}`,
        `{"note":""}`,
        `{"note":7}`,
        `{"note":"a\\nb"}`,
        `[]`,
    ];
    for (const text of lost) assert.ok(!canHold(schema, parse(text)), text);
});

test("an invalid field is named", () => {
    const draft = { ...(read(schema, schema) as object), id: "1", items: [{ sku: "A", count: "many" }] };
    const isNamed = (error: unknown) => error instanceof InvalidField && error.field === "items[0].count";
    assert.throws(() => write(schema, schema, draft), isNamed);
});

test("a schema that contains itself ends in a field for JSON", () => {
    const tree = { type: "object", properties: { left: { $ref: "#" }, right: { $ref: "#" } } };
    assert.ok(JSON.stringify(read(tree, tree)).length < 2000);
    const loop = { $ref: "#/$defs/A", $defs: { A: { $ref: "#/$defs/A" } } };
    assert.equal(hasForm(loop), false);
    const names = [..."abcdefghijklmnop"];
    const wide = { type: "object", properties: Object.fromEntries(names.map((name) => [name, { $ref: "#" }])) };
    assert.equal(hasForm(wide), false);
});

test("a schema of a hostile endpoint is harmless", () => {
    const nonsense = [
        undefined,
        null,
        true,
        [],
        { type: 7 },
        { properties: { a: null } },
        { anyOf: "x" },
        { $ref: {} },
    ];
    for (const schema of nonsense) assert.doesNotThrow(() => hasForm(schema) && read(schema, schema));
});

const handler = (input_description: string, more: Partial<Handler> = {}): Handler => ({
    name: "greet",
    public: true,
    output_description: "none",
    input_description,
    ...more,
});
const service = (handlers: Handler[], more: Partial<Service> = {}) =>
    ({ name: "greeter", ty: "VirtualObject", handlers, ...more }) as Service;

test("the content type follows the input of the handler", () => {
    const types = ["none", "*/*", "JSON 'Order'", "application/json", "text/*", "application/protobuf"];
    const expected = [
        null,
        "application/json",
        "application/json",
        "application/json",
        "text/plain",
        "application/protobuf",
    ];
    assert.deepEqual(
        types.map((type) => contentTypeOf(handler(type))),
        expected,
    );
});

test("a command quotes what a shell would interpret", () => {
    const greet = handler("application/json");
    const call = { service: service([greet]), handler: greet, key: "a/b c", idempotencyKey: "", delay: "" };
    assert.equal(
        toCommand("http://localhost:8080", { ...call, body: `"it's"` }),
        `curl http://localhost:8080/greeter/a%2Fb%20c/greet -H 'content-type: application/json' --data-binary '"it'\\''s"'`,
    );
});

test("registering is compared with what is registered", () => {
    const [greet, leave, stay] = ["greet", "leave", "stay"].map((name) => handler("none", { name }));
    assert.ok(greet && leave && stay);
    const changes = changesOf(
        [service([greet, stay], { ty: "Service" }), service([greet], { name: "other" })],
        [service([greet, leave])],
    );
    const marks = { added: "+", removed: "-", same: "" };
    assert.deepEqual(
        changes.map(({ isNew, typeBefore, handlers }) => [
            isNew,
            typeBefore,
            handlers.map(({ name, change }) => marks[change] + name).join(" "),
        ]),
        [
            [false, "VirtualObject", "greet +stay -leave"],
            [true, null, "+greet"],
        ],
    );
});

test("deployments name the instances on which they run", () => {
    const addresses = ["registry://payments/", "registry://Pay.ments/v1", "http://registry/", "arn:aws:lambda:x"];
    assert.deepEqual(addresses.map(registeredName), ["payments", "Pay.ments", null, null]);
    const deployment = (id: string, uri: string) => ({ id, uri }) as Deployment;
    const names = withDeployments(
        [{ name: "payments", instances: 2, silent: 1 }],
        [
            deployment("1", "registry://payments/"),
            deployment("2", "http://shop/"),
            deployment("3", "registry://carts/v1"),
            deployment("4", "registry://payments/v2"),
        ],
    );
    assert.deepEqual(
        names.map(({ name, instances, deployments }) => [name, instances, deployments.map(({ id }) => id).join()]),
        [
            ["carts", 0, "3"],
            ["payments", 2, "1,4"],
        ],
    );
});

test("silent instances stay registered while most of them are silent", () => {
    const instances = (...silences: (number | null)[]) => silences.map((silence) => ({ silence }) as Instance);
    assert.ok(arePreserved(instances(1, 40, 40)));
    for (const others of [instances(1, 1, 40), instances(40, 40), instances(25, 25, 25), instances(null, null, null)])
        assert.ok(!arePreserved(others));
});
