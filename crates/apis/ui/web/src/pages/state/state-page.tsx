/** The state of one key: its entries, which invocation holds the key, and which ones wait for it. */
import { Empty } from "../../components/basics";
import { confirm, toast, toastError } from "../../components/dialog";
import { Icon } from "../../components/icon";
import { Loaded } from "../../components/loaded";
import { Menu } from "../../components/menu";
import { StatusBadge, Target } from "../../components/status";
import type { Invocation } from "../../data/invocations";
import { may } from "../../data/session";
import { type Place, clear, getVersion, stateKey, useEntries, useQueue } from "../../data/state";
import { messages } from "../../i18n";
import { invalidate } from "../../lib/resource";
import { Link, query } from "../../lib/router";
import { shorten, toLine, useTitle } from "../../lib/text";
import { SharedCallButton, SharedCallCard } from "../service/shared-call";
import { Entries } from "./entries";
import "./state.css";

/** `object` is the key: components cannot have a property `key`. */
export function StatePage({ service, object: key }: { service: string; object: string }) {
    const scope = query.value.get("scope") || undefined;
    const place = { service, key, scope };
    if (may("view", place)) return <State place={place} />;
    // Queries leave out what the token does not cover, so the key would look unused.
    const t = messages.value.session;
    const grant = `viewer on ${service}${scope ? ` in ${scope}` : ""}`;
    return <Empty heading="h1" icon="objects" title={t.notCovered} text={t.notCoveredText(grant)} />;
}

function State({ place }: { place: Place }) {
    const { service, key, scope } = place;
    const page = useEntries(place, query.value.get("prefix") ?? "", query.value.get("cursor"));
    const reload = () => invalidate(stateKey(place));
    const t = messages.value;
    useTitle(`${service}/${key}`);
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>
                        <Target target={`${service}/${key}`} scope={scope} />
                    </h1>
                    <div class="row status-line owner">
                        <span class="muted">{t.state.subtitle}</span>
                        <Link class="link" to={["services", service]}>
                            {service}
                        </Link>
                    </div>
                </div>
                <div class="row wrap">
                    <SharedCallButton place={place} />
                    <Link class="button" to={["state", service]} query={{ scope }}>
                        {t.state.allKeys}
                    </Link>
                    <Link class="button" to={["invocations"]} query={{ ...place }}>
                        {t.invocations.title}
                    </Link>
                    {!!page.data?.entries.length && may("operate", place) && <Clear place={place} onChange={reload} />}
                </div>
            </header>
            <SharedCallCard place={place} />
            <QueueCard place={place} />
            <Entries key={scope} place={place} page={page} onChange={reload} />
        </>
    );
}

function Clear({ place, onChange }: { place: Place; onChange: () => void }) {
    const t = messages.value.state;
    const question = {
        title: t.clearTitle(`${place.service}/${shorten(place.key)}${place.scope ? ` (${shorten(place.scope)})` : ""}`),
        text: t.clearText,
        action: t.clear,
        danger: true,
        // Some keys cannot be typed.
        typed: toLine(place.key) === place.key ? place.key : place.service,
    };
    const onSelect = async () => {
        try {
            const version = await getVersion(place);
            if (!(await confirm(question))) return;
            // The server accepts an outdated request, and drops it later.
            if ((await getVersion(place)) !== version) return toast(t.notCleared, "red");
            await clear(place, version);
            toast(t.clearRequested);
            onChange();
        } catch (error) {
            toastError(error);
        }
    };
    const items = [{ label: t.clear, icon: "trash" as const, danger: true, onSelect }];
    return <Menu label={messages.value.common.more} icon="more" items={items} />;
}

function QueueCard({ place }: { place: Place }) {
    const t = messages.value.state;
    const queue = useQueue(place);
    return (
        <Loaded resource={queue} placeholder={<div class="card queue" aria-busy="true" />}>
            {({ holder, waiting, length }) => (
                <section class="card queue" aria-label={t.queue}>
                    {holder ? (
                        <div class="row wrap">
                            <Icon name="clock" />
                            <span>{t.heldBy}</span>
                            <InvocationLink invocation={holder} />
                        </div>
                    ) : (
                        <div class="row muted">
                            <Icon name="check" />
                            {t.free}
                        </div>
                    )}
                    {length > 0 && (
                        <details open>
                            <summary>{t.waiting(length)}</summary>
                            <ol>
                                {waiting.map((invocation) => (
                                    <li key={invocation.id} class="row">
                                        <InvocationLink invocation={invocation} />
                                    </li>
                                ))}
                            </ol>
                        </details>
                    )}
                </section>
            )}
        </Loaded>
    );
}

function InvocationLink({ invocation }: { invocation: Invocation }) {
    return (
        <>
            <Link class="link" to={["invocations", invocation.id]}>
                {invocation.target_handler_name} <code>…{invocation.id.slice(-6)}</code>
            </Link>
            <StatusBadge invocation={invocation} />
        </>
    );
}
