/** The keys of a service that have state. */
import { Age } from "../../components/age";
import { Button, Command, Empty, Note } from "../../components/basics";
import { KeySearch, keyFilter } from "../../components/key-search";
import { Loaded } from "../../components/loaded";
import { ScopeTag } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { type KeyFilter, type KeySize, findKeys, idOf, linkToState } from "../../data/state";
import { messages } from "../../i18n";
import { formatBytes, formatNumber } from "../../lib/format";
import { useResource } from "../../lib/resource";
import { Link, navigate, setQuery, to } from "../../lib/router";
import { markSpaces } from "../../lib/text";
import "./state.css";

export function KeysPage({ service }: { service: string }) {
    const t = messages.value.state;
    const filter = keyFilter();
    const keys = useResource(`keys:${JSON.stringify([service, filter])}`, (signal) =>
        findKeys(service, filter, signal),
    );
    const columns: Column<KeySize>[] = [
        {
            title: messages.value.invocations.key,
            width: "minmax(0, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ key, scope }) => (
                <>
                    <ScopeTag scope={scope} />
                    <strong>{markSpaces(key)}</strong>
                </>
            ),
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
                keyOf={idOf}
                linkTo={(row) => linkToState({ service, ...row })}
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
            <KeySearch
                onRepeat={keys.reload}
                actions={({ start, scope }) =>
                    start && (
                        <Button onClick={() => navigate(to(["state", service, start], { scope }))}>{t.openKey}</Button>
                    )
                }
            />
            <Loaded resource={keys} placeholder={table(undefined)}>
                {({ keys: found, isCut }) => (
                    <div class="stack">
                        <Age of={keys} />
                        {isCut && <Note>{t.cut(found.length)}</Note>}
                        {found.length > 0 ? table(found) : <NoKeys {...filter} />}
                    </div>
                )}
            </Loaded>
        </>
    );
}

function NoKeys({ start, scope }: KeyFilter) {
    const t = messages.value.state;
    return (
        <section class="card">
            <Empty
                icon="state"
                isFiltered
                title={scope ? messages.value.byKey.none : start ? t.noMatch(start) : t.noKeys}
                text={start || scope ? undefined : t.noKeysText}
            >
                {start || scope ? (
                    <Button onClick={() => setQuery({ key: null, scope: null })}>{t.showAll}</Button>
                ) : (
                    <Command text={`ctx.set("name", value)`} />
                )}
            </Empty>
        </section>
    );
}
