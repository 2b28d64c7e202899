/** The keys of a service that have state. */
import { useEffect, useState } from "preact/hooks";
import { Button, Command, Empty, Note } from "../../components/basics";
import { Input } from "../../components/fields";
import { Loaded } from "../../components/loaded";
import { type Column, Table } from "../../components/table";
import { type KeySize, findKeys } from "../../data/state";
import { messages } from "../../i18n";
import { formatBytes, formatNumber } from "../../lib/format";
import { useResource } from "../../lib/resource";
import { Link, navigate, query, setQuery, to } from "../../lib/router";
import "./state.css";

export function KeysPage({ service }: { service: string }) {
    const t = messages.value.state;
    const start = query.value.get("key") ?? "";
    const [typed, setTyped] = useState(start);
    useEffect(() => setTyped(start), [start]);
    const keys = useResource(`keys:${JSON.stringify([service, start])}`, (signal) => findKeys(service, start, signal));
    const columns: Column<KeySize>[] = [
        {
            title: messages.value.invocations.key,
            width: "minmax(0, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ key }) => <strong>{key}</strong>,
        },
        { title: t.entries, width: "88px", align: "end", cell: ({ entries }) => formatNumber(entries) },
        { title: t.size, width: "104px", narrow: "80px", align: "end", cell: ({ size }) => formatBytes(size) },
    ];
    const table = (rows: KeySize[] | undefined) => (
        <section class="card">
            <Table
                label={t.keys}
                columns={columns}
                rows={rows}
                keyOf={({ key }) => key}
                linkTo={({ key }) => ({ to: ["state", service, key] })}
            />
        </section>
    );
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{t.keysTitle(service)}</h1>
                </div>
                <Link class="button" to={["services", service]}>
                    {messages.value.overview.service}
                </Link>
            </header>
            <form
                class="key-search"
                onSubmit={(event) => {
                    event.preventDefault();
                    setQuery({ key: typed });
                }}
            >
                <Input aria-label={t.searchKeys} placeholder={t.searchKeys} value={typed} onValue={setTyped} />
                <Button type="submit">{t.search}</Button>
                {typed && <Button onClick={() => navigate(to(["state", service, typed]))}>{t.openKey}</Button>}
            </form>
            <Loaded resource={keys} placeholder={table(undefined)}>
                {({ keys: found, isCut }) => (
                    <div class="stack">
                        {isCut && <Note>{t.cut(found.length)}</Note>}
                        {found.length > 0 ? table(found) : <NoKeys start={start} />}
                    </div>
                )}
            </Loaded>
        </>
    );
}

function NoKeys({ start }: { start: string }) {
    const t = messages.value.state;
    return (
        <section class="card">
            <Empty icon="state" title={start ? t.noMatch(start) : t.noKeys} text={start ? undefined : t.noKeysText}>
                {start ? (
                    <Button onClick={() => setQuery({ key: null })}>{t.showAll}</Button>
                ) : (
                    <Command text={`ctx.set("name", value)`} />
                )}
            </Empty>
        </section>
    );
}
