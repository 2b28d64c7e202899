/** Registers a deployment: shows what would change before anything is stored. */
import { useState } from "preact/hooks";
import { type Registration, addressOf, canUseHttp1, register, useDeployments } from "../data/deployments";
import { registeredName } from "../data/instances";
import { runnerName } from "../data/runners";
import { type Service, useServices } from "../data/services";
import { isLimited, may } from "../data/session";
import { getTraffic, hasAllTraffic, hasTraffic, shareOf, useTraffic } from "../data/traffic";
import { messages } from "../i18n";
import { Link, prefix } from "../lib/router";
import { quoted } from "../lib/shell";
import { Badge, Button, Command, Empty, Note } from "./basics";
import { toast } from "./dialog";
import { Checkbox, Input } from "./fields";
import { describeError } from "./loaded";
import "./register.css";

/** What a page shows as long as there is no service. */
export function FirstService() {
    const t = messages.value.overview;
    if (isLimited()) {
        return (
            <section class="card">
                <Empty icon="services" title={t.noneCovered} text={t.hidden}>
                    <Link class="button" to={["invocations"]}>
                        {messages.value.invocations.title}
                    </Link>
                </Empty>
            </section>
        );
    }
    if (!may("deploy")) {
        return (
            <section class="card">
                <Empty icon="services" title={t.noServices} />
            </section>
        );
    }
    return (
        <section class="card register">
            <h2>{t.firstTitle}</h2>
            <p class="muted">{t.firstText}</p>
            <RegisterForm />
        </section>
    );
}

/** A change that registering would make to a service. */
interface ServiceChange {
    service: Service;
    isNew: boolean;
    typeBefore: Service["ty"] | null;
    handlers: { name: string; change: "added" | "removed" | "same" }[];
}

export function changesOf(found: Service[], known: Service[]): ServiceChange[] {
    return found.map((service) => {
        const before = known.find(({ name }) => name === service.name);
        const names = (of: Service | undefined) => of?.handlers.map(({ name }) => name) ?? [];
        const [now, then] = [names(service), names(before)];
        return {
            service,
            isNew: !before,
            typeBefore: before && before.ty !== service.ty ? before.ty : null,
            handlers: [
                ...now.map((name) => ({ name, change: then.includes(name) ? ("same" as const) : ("added" as const) })),
                ...then.filter((name) => !now.includes(name)).map((name) => ({ name, change: "removed" as const })),
            ],
        };
    });
}

interface Found {
    registration: Registration;
    /** The address has a deployment already, which registering replaces. */
    replaces: boolean;
}

interface RegisterFormProps {
    /** What the field contains at first. */
    address?: string;
    onRegistered?: (id: string) => void;
}

export function RegisterForm({ address = "http://localhost:9080", onRegistered }: RegisterFormProps) {
    const t = messages.value;
    const { data: deployments = [] } = useDeployments();
    const [uri, setUri] = useState(address);
    const [http1, setHttp1] = useState(false);
    const [standby, setStandby] = useState(false);
    const [found, setFound] = useState<Found | null>(null);
    const [error, setError] = useState<Error | null>(null);
    const [busy, setBusy] = useState(false);
    const discover = async () => {
        const registration = await register(uri, { dryRun: true, http1, standby });
        const replaces = deployments.some(({ id }) => id === registration.id);
        // Without `force`, the answer has the handlers as they were registered.
        setFound({
            registration: replaces ? await register(uri, { dryRun: true, http1, standby, force: true }) : registration,
            replaces,
        });
    };
    const store = async ({ replaces }: Found) => {
        const { id, services } = await register(uri, { dryRun: false, http1, standby, force: replaces });
        setFound(null);
        const names = services.map((service) => service.name).join(", ");
        const share = shareOf(await getTraffic().catch(() => null), id);
        // Another user has registered the address since the preview, so it was not replaced.
        if (share && !standby && !hasTraffic(share)) toast(t.traffic.unchanged, "red");
        else toast(standby ? t.traffic.onStandby(names) : t.overview.registered(names));
        onRegistered?.(id);
    };
    /** A changed field discards the preview. */
    const change =
        <T,>(set: (value: T) => void) =>
        (value: T) => {
            set(value);
            setFound(null);
        };
    const submit = async (event: Event) => {
        event.preventDefault();
        setBusy(true);
        setError(null);
        try {
            await (found ? store(found) : discover());
        } catch (error) {
            setError(error as Error);
        }
        setBusy(false);
    };
    return (
        <>
            <form class="register-form" onSubmit={submit}>
                <Input type="url" required aria-label={t.overview.uri} value={uri} onValue={change(setUri)} />
                <Button type="submit" look="primary" busy={busy}>
                    {found ? t.overview.register : t.overview.discover}
                </Button>
                {canUseHttp1(uri) && (
                    <Checkbox label={t.registration.http1} checked={http1} onChange={change(setHttp1)} />
                )}
                <Checkbox label={t.traffic.standby} checked={standby} onChange={change(setStandby)} />
            </form>
            <AddressHint uri={uri} />
            {error && <Note tone="red">{describeError(error)}</Note>}
            {found && <Preview found={found} standby={standby} />}
            <p class="muted">{t.overview.orCommand}</p>
            <Command
                text={`curl ${quoted(`${location.origin}${prefix}/deployments`)} -H 'content-type: application/json' -d ${quoted(JSON.stringify({ ...addressOf(uri), ...(standby && { standby }) }))}`}
            />
        </>
    );
}

/** Says what an address such as `registry://payments` or `connect://render-v1` means. */
function AddressHint({ uri }: { uri: string }) {
    const { instances: t, runners } = messages.value;
    const connected = runnerName(uri);
    if (connected !== null) return <p class="muted">{runners.allOf(connected)}</p>;
    const name = registeredName(uri);
    if (name === null) return <p class="muted">{`${t.hint} ${runners.hint}`}</p>;
    return (
        <p class="muted">
            {t.allOf(name)}{" "}
            <Link class="link" to={["instances", name]}>
                {t.show}
            </Link>
        </p>
    );
}

function Preview({ found: { registration, replaces }, standby }: { found: Found; standby: boolean }) {
    const t = messages.value;
    const share = shareOf(useTraffic().data, registration.id);
    const { data: known = [] } = useServices();
    const changes = changesOf(registration.services, known);
    const handlers = registration.services.reduce((sum, service) => sum + service.handlers.length, 0);
    return (
        <div class="found" role="status">
            <h3>{t.overview.found(changes.length, handlers)}</h3>
            {replaces && (
                <Note tone="amber">
                    {t.registration.replaces}{" "}
                    {share && (standby || hasAllTraffic(share) ? t.traffic.keepsTraffic : t.traffic.takesTraffic)}{" "}
                    <Link class="link" to={["deployments", registration.id]}>
                        {t.find.openDeployment}
                    </Link>
                </Note>
            )}
            {registration.info?.map(({ message }) => (
                <Note key={message} tone="amber">
                    {message}
                </Note>
            ))}
            <ul>
                {changes.map((change) => (
                    <Change key={change.service.name} {...change} />
                ))}
            </ul>
        </div>
    );
}

function Change({ service, isNew, typeBefore, handlers }: ServiceChange) {
    const t = messages.value;
    const isSame = !isNew && !typeBefore && handlers.every(({ change }) => change === "same");
    return (
        <li>
            <div class="row wrap">
                <strong>{service.name}</strong>
                <span class="muted">{t.service.types[service.ty]}</span>
                {service.code_version && <Badge>{t.versions.named(service.code_version)}</Badge>}
                {isNew && <Badge tone="green">{t.registration.isNew}</Badge>}
                {isSame && <span class="muted">{t.registration.same}</span>}
                {typeBefore && <Badge tone="red">{t.registration.typeBefore(t.service.types[typeBefore])}</Badge>}
            </div>
            <ul class="handler-changes">
                {handlers.map(({ name, change }) => (
                    <li key={name} class={isNew ? "" : change}>
                        {!isNew && change !== "same" && (
                            <span class="sign" role="img" aria-label={t.registration[change]}>
                                {change === "added" ? "+" : "−"}
                            </span>
                        )}
                        {name}
                    </li>
                ))}
            </ul>
        </li>
    );
}
