/** One page of the entries of a key, beside the value of the selected one. Both are part of the address. */
import { useEffect, useRef, useState } from "preact/hooks";
import { Button, Empty, Note, Prose } from "../../components/basics";
import { Input } from "../../components/fields";
import { Loaded } from "../../components/loaded";
import { type Column, Table } from "../../components/table";
import { useServices } from "../../data/services";
import { may } from "../../data/session";
import {
    type Entry,
    type EntryPage,
    type Place,
    absent,
    getSize,
    linkToState,
    maxEagerState,
    sizeOf,
    stateKey,
    useEntry,
} from "../../data/state";
import { messages } from "../../i18n";
import { formatBytes } from "../../lib/format";
import { type Resource, useResource } from "../../lib/resource";
import { Link, query, setQuery } from "../../lib/router";
import { markSpaces } from "../../lib/text";
import { Editor } from "./editor";
import { Value } from "./value";

interface EntriesProps {
    place: Place;
    page: Resource<EntryPage>;
    onChange: () => void;
}

export function Entries({ place, page, onChange }: EntriesProps) {
    const t = messages.value.state;
    const [isAdding, setAdding] = useState(false);
    const [prefix, cursor, chosen] = ["prefix", "cursor", "entry"].map((name) => query.value.get(name));
    const entries = page.data?.entries;
    const listed = chosen ? entries?.find(({ name }) => name === chosen) : entries?.[0];
    const other = useEntry(place, chosen && entries && !listed ? chosen : null);
    const entry = listed ?? other.data;
    const isPart = Boolean(prefix || cursor || page.data?.next);
    const total = useTotal(place, isPart ? null : entries);
    // The field stays while the user deletes what it contains, and the first page loads.
    const hasSearched = useRef(false);
    hasSearched.current ||= isPart;
    const add = may("operate", place) && (
        <Button look="small" onClick={() => setAdding(true)}>
            {t.add}
        </Button>
    );
    if (!isPart && entries?.length === 0 && !isAdding) {
        return (
            <section class="card">
                <Empty icon="state" title={t.empty} text={t.emptyText}>
                    {add}
                </Empty>
            </section>
        );
    }
    const close = (saved: string | null) => {
        setAdding(false);
        onChange();
        if (saved) setQuery({ entry: saved });
    };
    return (
        <>
            {total && total.size > maxEagerState && <EagerNote service={place.service} size={total.size} />}
            <div class="entries">
                <section class="card">
                    <header>
                        <h2>{t.entries}</h2>
                        {total && <span class="muted">{t.total(total.entries, formatBytes(total.size))}</span>}
                        <span class="push" />
                        {add}
                    </header>
                    {(isPart || hasSearched.current) && <Search place={place} next={page.data?.next ?? null} />}
                    <Loaded resource={page} placeholder={<div class="loading-block" aria-busy="true" />}>
                        {({ entries }) => (
                            <List place={place} entries={entries} current={isAdding ? undefined : entry?.name} />
                        )}
                    </Loaded>
                </section>
                {isAdding ? (
                    <section class="card">
                        <header>
                            <h2>{t.add}</h2>
                        </header>
                        <Editor place={place} name={null} before={absent} onClose={close} />
                    </section>
                ) : (
                    entry && <Value key={entry.name} place={place} entry={entry} onChange={onChange} />
                )}
            </div>
        </>
    );
}

/** The number and size of all entries. `all` is null if they do not fit on one page: then the server counts them once. */
function useTotal(place: Place, all: Entry[] | null | undefined) {
    const { data } = useResource(all === null ? `${stateKey(place)}:total` : null, (signal) => getSize(place, signal));
    return all ? { entries: all.length, size: sizeOf(all) } : data;
}

function EagerNote({ service: name, size }: { service: string; size: number }) {
    const service = useServices().data?.find((service) => service.name === name);
    if (!service || service.handlers.every((handler) => handler.enable_lazy_state ?? service.enable_lazy_state))
        return null;
    return (
        <Note tone="amber">
            <Prose text={messages.value.state.eager(formatBytes(size))} />
        </Note>
    );
}

/** Milliseconds to wait for the next key. */
const typingPause = 200;

function Search({ place, next }: { place: Place; next: string | null }) {
    const t = messages.value.state;
    const prefix = query.value.get("prefix") ?? "";
    const [typed, setTyped] = useState(prefix);
    useEffect(() => setTyped(prefix), [prefix]);
    useEffect(() => {
        if (typed === prefix) return;
        const timer = setTimeout(() => setQuery({ prefix: typed, cursor: null, entry: null }), typingPause);
        return () => clearTimeout(timer);
    }, [typed]);
    const link = (cursor: string | null, text: string) => (
        <Link class="button" {...linkToState(place, { prefix, cursor })}>
            {text}
        </Link>
    );
    return (
        <div class="row entry-search">
            <Input
                aria-label={t.searchEntries}
                placeholder={t.searchEntries}
                spellcheck={false}
                value={typed}
                onValue={setTyped}
            />
            {query.value.has("cursor") && link(null, t.firstPage)}
            {next && link(next, t.nextPage)}
        </div>
    );
}

function List({ place, entries, current }: { place: Place; entries: Entry[]; current: string | undefined }) {
    const t = messages.value.state;
    if (entries.length === 0) return <div class="calm">{t.noEntries}</div>;
    const columns: Column<Entry>[] = [
        {
            title: t.entry,
            width: "minmax(0, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ name }) => <span class={name === current ? "current" : ""}>{markSpaces(name)}</span>,
        },
        { title: t.size, width: "88px", narrow: "80px", align: "end", cell: ({ size }) => formatBytes(size) },
    ];
    const page = Object.fromEntries(query.value);
    return (
        <Table
            label={t.entries}
            columns={columns}
            rows={entries}
            keyOf={({ name }) => name}
            linkTo={({ name }) => linkToState(place, { ...page, entry: name })}
        />
    );
}
