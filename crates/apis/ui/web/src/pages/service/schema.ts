/**
 * Forms for JSON Schemas.
 *
 * A draft is what the fields of a form contain: texts, lists and records of drafts. Numbers stay texts, so that
 * they keep all of their digits. [`write`] turns a draft into JSON and [`read`] the other way round. Whatever a
 * form cannot express is a field for JSON.
 */
import { parse, print } from "../../values/json";

export interface Schema {
    type?: string | string[];
    title?: string;
    description?: string;
    properties?: Record<string, Schema>;
    required?: string[];
    items?: Schema;
    enum?: unknown[];
    const?: unknown;
    default?: unknown;
    examples?: unknown[];
    format?: string;
    anyOf?: Schema[];
    oneOf?: Schema[];
    allOf?: Schema[];
    additionalProperties?: unknown;
    $ref?: string;
    $defs?: Record<string, Schema>;
    definitions?: Record<string, Schema>;
}

export type Draft = string | Draft[] | { [name: string]: Draft };

export type Shape =
    | { kind: "object"; fields: { name: string; schema: Schema; required: boolean }[] }
    | { kind: "list"; items: Schema }
    | { kind: "choice"; choices: string[] }
    | { kind: "text" | "number" | "integer" | "json" };

const maxReferences = 8;

/** Follows references within the document, and unwraps `X | null`. */
export function resolve(schema: unknown, root: unknown): Schema {
    let found = isRecord(schema) ? (schema as Schema) : {};
    for (let step = 0; step < maxReferences; step++) {
        const options = listOf(found.anyOf ?? found.oneOf).filter((option) => option?.type !== "null");
        const all = listOf(found.allOf);
        const only = options.length === 1 ? options[0] : all.length === 1 ? all[0] : undefined;
        const next = found.$ref ? lookUp(found.$ref, root) : only;
        if (!isRecord(next)) break;
        const { $ref: _, anyOf: _any, oneOf: _one, allOf: _all, ...own } = found;
        found = { ...(next as Schema), ...own };
    }
    return found;
}

/** Schemas come from endpoints, so nothing in them has to have its type. */
const listOf = (value: unknown): Schema[] => (Array.isArray(value) ? value : []);

function lookUp(reference: unknown, root: unknown): unknown {
    if (typeof reference !== "string" || !reference.startsWith("#")) return undefined;
    const parts = reference.slice(1).split("/").filter(Boolean);
    return parts.reduce<unknown>((at, part) => {
        const name = part.replaceAll("~1", "/").replaceAll("~0", "~");
        return isRecord(at) && Object.hasOwn(at, name) ? at[name] : undefined;
    }, root);
}

const isRecord = (value: unknown): value is Record<string, unknown> =>
    typeof value === "object" && value !== null && !Array.isArray(value) && !JSON.isRawJSON(value);

/** Which fields a schema needs. `depth` limits schemas that contain themselves. */
export function shapeOf(schema: Schema, depth = 0): Shape {
    const types = (Array.isArray(schema.type) ? schema.type : [schema.type]).filter((type) => type !== "null");
    const choices = schema.enum ?? (schema.const === undefined ? undefined : [schema.const]);
    if (Array.isArray(choices)) return { kind: "choice", choices: choices.map((value) => JSON.stringify(value)) };
    if (types.length > 1 || depth > 4) return { kind: "json" };
    switch (types[0]) {
        case "boolean":
            return { kind: "choice", choices: ["true", "false"] };
        case "string":
            return { kind: "text" };
        case "number":
        case "integer":
            return { kind: types[0] };
        case "array":
            return isRecord(schema.items) ? { kind: "list", items: schema.items } : { kind: "json" };
        default:
            return isRecord(schema.properties) ? objectShape(schema, schema.properties) : { kind: "json" };
    }
}

function objectShape({ required }: Schema, properties: Record<string, Schema>): Shape {
    const isRequired = (name: string) => Array.isArray(required) && required.includes(name);
    return {
        kind: "object",
        fields: Object.entries(properties).map(([name, schema]) => ({ name, schema, required: isRequired(name) })),
    };
}

/** The draft of a value, or of the schema's default. */
export function read(schema: unknown, root: unknown, value?: unknown, depth = 0): Draft {
    const found = resolve(schema, root);
    const shape = shapeOf(found, depth);
    const given = value === undefined ? found.default : value;
    switch (shape.kind) {
        case "object": {
            const of = isRecord(given) ? given : {};
            const own = (name: string) => (Object.hasOwn(of, name) ? of[name] : undefined);
            return Object.fromEntries(
                shape.fields.map((field) => [field.name, read(field.schema, root, own(field.name), depth + 1)]),
            );
        }
        case "list":
            return Array.isArray(given) ? given.map((item) => read(shape.items, root, item, depth + 1)) : [];
        case "text":
            return typeof given === "string" ? given : given === undefined || given === null ? "" : print(given);
        default:
            return given === undefined || (value === undefined && given === null) ? "" : print(given);
    }
}

/** Thrown by [`write`] for a field that has no valid JSON. */
export class InvalidField extends Error {
    constructor(readonly field: string) {
        super(`invalid value of '${field}'`);
    }
}

/** The value of a draft. Undefined if nothing was entered and nothing is required. */
export function write(schema: unknown, root: unknown, draft: Draft, required = true, path = "", depth = 0): unknown {
    const shape = shapeOf(resolve(schema, root), depth);
    if (shape.kind === "object") {
        if (!required && isUntouched(schema, root, draft, depth)) return undefined;
        const drafts = isRecord(draft) ? (draft as Record<string, Draft>) : {};
        const entries = shape.fields.flatMap(({ name, schema, required }) => {
            const value = write(schema, root, drafts[name] ?? "", required, path ? `${path}.${name}` : name, depth + 1);
            return value === undefined ? [] : [[name, value]];
        });
        return entries.length === 0 && !required ? undefined : Object.fromEntries(entries);
    }
    if (shape.kind === "list") {
        const items = Array.isArray(draft) ? draft : [];
        if (items.length === 0 && !required) return undefined;
        return items.map((item, index) => write(shape.items, root, item, true, `${path}[${index}]`, depth + 1));
    }
    const text = typeof draft === "string" ? draft : "";
    if (shape.kind === "text") return text === "" && !required ? undefined : text;
    if (text.trim() === "" && !required) return undefined;
    try {
        const value = parse(text);
        if ((shape.kind === "number" || shape.kind === "integer") && !JSON.isRawJSON(value)) throw new Error();
        return value;
    } catch {
        throw new InvalidField(path || "JSON");
    }
}

/** Whether the user has entered nothing. The fields of an optional object are required only once one of them is used. */
export const isUntouched = (schema: unknown, root: unknown, draft: Draft, depth: number): boolean =>
    resolve(schema, root).default === undefined && print(draft) === print(read(schema, root, undefined, depth));

/** Whether the form for a schema would send each part of a value as it is. It may add the fields that the value lacks. */
export function canHold(schema: unknown, value: unknown, root = schema, required = true, depth = 0): boolean {
    const shape = shapeOf(resolve(schema, root), depth);
    const draft = read(schema, root, value, depth);
    if (shape.kind === "object") {
        if (!isRecord(value) || (!required && isUntouched(schema, root, draft, depth))) return false;
        return Object.entries(value).every(([name, member]) => {
            const field = shape.fields.find((field) => field.name === name);
            return field !== undefined && canHold(field.schema, member, root, field.required, depth + 1);
        });
    }
    if (shape.kind === "list") {
        if (!Array.isArray(value) || (!required && value.length === 0)) return false;
        return value.every((item) => canHold(shape.items, item, root, true, depth + 1));
    }
    if (shape.kind === "choice") return shape.choices.includes(print(value));
    // A field of one line drops line breaks.
    if (shape.kind === "text") return typeof value === "string" && (required || value !== "") && !/[\r\n]/.test(value);
    return shape.kind === "json" || JSON.isRawJSON(value);
}

const maxFields = 100;

/** Whether a form is more helpful than a field for JSON. */
export function hasForm(schema: unknown): boolean {
    let left = maxFields;
    const fits = (part: unknown, depth: number): boolean => {
        const shape = shapeOf(resolve(part, schema), depth);
        if (--left < 0) return false;
        if (shape.kind === "list") return fits(shape.items, depth + 1);
        return shape.kind !== "object" || shape.fields.every((field) => fits(field.schema, depth + 1));
    };
    return shapeOf(resolve(schema, schema)).kind !== "json" && fits(schema, 0);
}
