/** Calls a handler from the browser, and shows its answer. */
import { useState } from "preact/hooks";
import { Button, Chips, CopyButton, Note, Prose } from "../../components/basics";
import { Input, TextArea } from "../../components/fields";
import { describeError } from "../../components/loaded";
import { PayloadView } from "../../components/payload";
import { StatusBadge } from "../../components/status";
import { SignInDialog } from "../../components/token-field";
import {
    type Call,
    IngressUnreachable,
    type Started,
    awaitAnswer,
    contentTypeOf,
    start,
    toCommand,
    useIngress,
} from "../../data/call";
import { useInvocation } from "../../data/invocations";
import type { Handler, Service } from "../../data/services";
import { maySome, onlyScopeFor } from "../../data/session";
import { type ScopedKey } from "../../data/state";
import { messages } from "../../i18n";
import { hasCode } from "../../lib/api";
import { useResource } from "../../lib/resource";
import { Link } from "../../lib/router";
import { parse, print, syntaxError } from "../../values/json";
import { type Draft, InvalidField, canHold, hasForm, read, write } from "./schema";
import { SchemaField } from "./schema-fields";

/** What the user entered: fields, or a text. */
type Body = { mode: "form"; draft: Draft } | { mode: "text"; text: string };

/** The body of the request. Fails if a field is not valid. */
function toBody(handler: Handler, input: Body): string | null {
    const type = contentTypeOf(handler);
    if (type === null) return null;
    const schema = handler.input_json_schema;
    if (input.mode === "form") return print(write(schema, schema, input.draft));
    if (type !== "application/json" || input.text.trim() === "") return input.text;
    const error = syntaxError(input.text);
    if (error !== null) throw new InvalidJson(error);
    return input.text;
}

class InvalidJson extends Error {}

class BeyondForm extends Error {}

function describe(error: Error): string {
    const t = messages.value.service;
    if (error instanceof InvalidField) return t.invalidField(error.field);
    if (error instanceof InvalidJson) return t.invalidJson(error.message);
    if (error instanceof BeyondForm) return t.beyondForm;
    if (error instanceof IngressUnreachable) return t.ingressUnreachable(error.message);
    if (isTokenMissing(error)) return t.tokenRequired;
    return describeError(error);
}

const isTokenMissing = (error: Error | null) => hasCode(error, "unauthenticated");

/** A URL would lose the segments `.` and `..`, and name another object. */
const segmentPattern = "(?![.]{1,2}$).*";

interface CallFormProps {
    service: Service;
    handler: Handler;
    /** The key and the scope with which the form opens. */
    preset?: ScopedKey;
}

export function CallForm({ service, handler, preset }: CallFormProps) {
    const t = messages.value.service;
    const schema = handler.input_json_schema;
    const [input, setInput] = useState<Body>(() =>
        hasForm(schema) ? { mode: "form", draft: read(schema, schema) } : { mode: "text", text: "" },
    );
    const [options, setOptions] = useState({
        key: preset?.key ?? "",
        scope: preset?.scope || (onlyScopeFor({ service: service.name, handler: handler.name }) ?? ""),
        idempotencyKey: "",
        delay: "",
    });
    const [started, setStarted] = useState<Started | null>(null);
    const [isSigningIn, setSigningIn] = useState(false);
    const [error, setError] = useState<Error | null>(null);
    const [busy, setBusy] = useState(false);
    const { data: ingress } = useIngress();
    const isPublic = service.public && handler.public;
    const call = (): Call => ({ service, handler, body: toBody(handler, input), ...options });
    const submit = async (event: Event) => {
        event.preventDefault();
        if (!ingress) return;
        setBusy(true);
        setError(null);
        setStarted(null);
        try {
            setStarted(await start(ingress, call()));
        } catch (error) {
            setError(error as Error);
        }
        setBusy(false);
    };
    const command = () => {
        try {
            return toCommand(ingress ?? "http://localhost:8080", call());
        } catch {
            return toCommand(ingress ?? "http://localhost:8080", { service, handler, body: "", ...options });
        }
    };
    if (!isPublic) return <Note>{t.notPublic}</Note>;
    if (!maySome("call", { service: service.name, handler: handler.name }))
        return <Note>{messages.value.session.mayNotCall}</Note>;
    const signIn = isTokenMissing(error) && (
        <Button look="small" onClick={() => setSigningIn(true)}>
            {messages.value.session.signIn}
        </Button>
    );
    return (
        <div class="call">
            <form onSubmit={submit}>
                {service.ty !== "Service" && (
                    <label class="label">
                        {messages.value.invocations.key}
                        <Input
                            required
                            pattern={segmentPattern}
                            value={options.key}
                            onValue={(value) => setOptions({ ...options, key: value })}
                        />
                    </label>
                )}
                <InputFields handler={handler} input={input} onChange={setInput} onError={setError} />
                <Options handler={handler} options={options} onChange={setOptions} />
                {error && (
                    <Note tone="red" action={signIn}>
                        <Prose text={describe(error)} />
                    </Note>
                )}
                {ingress === null && <Note tone="amber">{t.noIngress}</Note>}
                <div class="row wrap">
                    <Button type="submit" look="primary" icon="play" busy={busy} disabled={!ingress}>
                        {t.call}
                    </Button>
                    <CopyButton text={command}>{t.copyCurl}</CopyButton>
                </div>
            </form>
            {started && ingress && <AnswerView key={started.id} {...started} ingress={ingress} />}
            {isSigningIn && <SignInDialog onClose={() => setSigningIn(false)} />}
        </div>
    );
}

/** Fails if the form would lose a part of the JSON. */
function toDraft(schema: unknown, json: string): Draft {
    if (json.trim() === "") return read(schema, schema);
    const value = parse(json);
    if (!canHold(schema, value)) throw new BeyondForm();
    return read(schema, schema, value);
}

interface InputFieldsProps {
    handler: Handler;
    input: Body;
    onChange: (input: Body) => void;
    onError: (error: Error | null) => void;
}

function InputFields({ handler, input, onChange, onError }: InputFieldsProps) {
    const t = messages.value.service;
    const schema = handler.input_json_schema;
    const type = contentTypeOf(handler);
    if (type === null) return <p class="muted">{t.noInput}</p>;
    const change = (mode: Body["mode"]) => {
        if (mode === input.mode) return;
        try {
            const text = toBody(handler, input) ?? "";
            if (mode === "text") onChange({ mode, text });
            else onChange({ mode, draft: toDraft(schema, text) });
            onError(null);
        } catch (error) {
            onError(error as Error);
        }
    };
    return (
        <>
            {hasForm(schema) && (
                <Chips
                    label={t.inputMode}
                    value={input.mode}
                    choices={[
                        { value: "form", label: t.form },
                        { value: "text", label: "JSON" },
                    ]}
                    onChange={change}
                />
            )}
            {input.mode === "form" ? (
                <SchemaField
                    root={schema}
                    schema={schema}
                    name={messages.value.invocation.input}
                    required
                    draft={input.draft}
                    onChange={(draft) => onChange({ mode: "form", draft })}
                />
            ) : (
                <label class="label">
                    <span>
                        {messages.value.invocation.input} <span class="muted optional">{type}</span>
                    </span>
                    <TextArea
                        rows={Math.min(Math.max(input.text.split("\n").length, 4), 20)}
                        value={input.text}
                        onValue={(value) => onChange({ mode: "text", text: value })}
                    />
                </label>
            )}
        </>
    );
}

interface CallOptions {
    key: string;
    scope: string;
    idempotencyKey: string;
    delay: string;
}

interface OptionsProps {
    handler: Handler;
    options: CallOptions;
    onChange: (options: CallOptions) => void;
}

function Options({ handler, options, onChange }: OptionsProps) {
    const t = messages.value.service;
    // A scope that the user has not typed must be visible.
    const [beginsOpen] = useState(options.scope !== "");
    return (
        <details open={beginsOpen}>
            <summary>{t.options}</summary>
            <div class="call-options">
                <label class="label">
                    {messages.value.limits.scope}
                    <Input
                        pattern={segmentPattern}
                        value={options.scope}
                        onValue={(value) => onChange({ ...options, scope: value.trim() })}
                    />
                </label>
                {handler.ty !== "Workflow" && (
                    <label class="label">
                        {messages.value.invocation.idempotencyKey}
                        <Input
                            value={options.idempotencyKey}
                            onValue={(value) => onChange({ ...options, idempotencyKey: value })}
                        />
                    </label>
                )}
                <label class="label">
                    {t.delay}
                    <Input
                        placeholder="10m"
                        value={options.delay}
                        onValue={(value) => onChange({ ...options, delay: value })}
                    />
                </label>
            </div>
        </details>
    );
}

/** The invocation that the call started: at first what it does, then its result. */
function AnswerView({ id, isNew, ingress }: Started & { ingress: string }) {
    const t = messages.value.service;
    const { data: invocation } = useInvocation(id, { watch: true });
    const answer = useResource(`answer:${id}`, (signal) => awaitAnswer(ingress, id, signal));
    const { data, error, reload } = answer;
    return (
        <section class="answer" aria-label={t.answer} aria-live="polite">
            <div class="row wrap">
                <h3>{t.answer}</h3>
                {invocation && <StatusBadge invocation={invocation} />}
                <Link class="link push" to={["invocations", id]}>
                    {messages.value.invocation.open}
                </Link>
            </div>
            {!isNew && <Note tone="amber">{t.usedKey}</Note>}
            {data && "payload" in data && (
                <PayloadView
                    title={messages.value.invocation.result}
                    id={`answer:${id}`}
                    file={`${id}-output`}
                    load={async () => data.payload}
                />
            )}
            {data && "failure" in data && <Note tone="red">{data.failure}</Note>}
            {!data && !error && <p class="muted">{t.waiting}</p>}
            {error && (
                <Note
                    tone="red"
                    action={
                        <Button look="small" onClick={reload}>
                            {messages.value.common.retry}
                        </Button>
                    }
                >
                    {describe(error)}
                </Note>
            )}
        </section>
    );
}
