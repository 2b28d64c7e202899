/** The rows of the list of invocations, with what they cover. */
import { useState } from "preact/hooks";
import { Age } from "../../components/age";
import { Button, Empty, Note } from "../../components/basics";
import { Coverage } from "../../components/coverage";
import { Loaded } from "../../components/loaded";
import { invocationColumns } from "../../components/status";
import { type Column, Table } from "../../components/table";
import type { Arranged, Sort } from "../../data/arranged";
import { type InvocationList, type Selection, isByResult } from "../../data/invocation-list";
import type { BatchResult, Summary } from "../../data/invocations";
import type { Previewed } from "../../data/previewed";
import { maySome } from "../../data/session";
import { messages } from "../../i18n";
import { formatNumber } from "../../lib/format";
import { Link, navigate, setQuery, to } from "../../lib/router";
import { isNarrowed } from "./filters";
import { Refusals, SelectionBar } from "./selection-bar";

interface RowsProps {
    rows: Summary[] | undefined;
    columns: Column<Summary>[];
    /** An action has changed some rows. */
    onChange: () => void;
    /** Set while there are further rows. */
    more?: Pick<InvocationList, "loadMore" | "loadAll">;
    /** Shown instead of a table without rows. */
    empty: preact.ComponentChildren;
}

/** Rows that can be selected for an action. */
function Rows({ rows, columns, onChange, more, empty }: RowsProps) {
    const [selected, setSelected] = useState<ReadonlySet<string>>(new Set());
    const [refused, setRefused] = useState<BatchResult["failed"]>([]);
    const selectAll = async () => {
        const all = (await more?.loadAll()) ?? [];
        setSelected(new Set(all.map((row) => row.id)));
    };
    return (
        <>
            <Refusals failed={refused} onClose={() => setRefused([])} />
            {rows?.length === 0 ? (
                empty
            ) : (
                <section class="card">
                    <SelectionBar
                        selected={rows?.filter((row) => selected.has(row.id)) ?? []}
                        onClear={() => setSelected(new Set())}
                        onSelectAll={more && selected.size === rows?.length ? selectAll : undefined}
                        onChange={onChange}
                        onRefusal={setRefused}
                    />
                    <Table
                        label={messages.value.invocations.title}
                        columns={columns}
                        rows={rows}
                        keyOf={(row) => row.id}
                        linkTo={(row) => ({ to: ["invocations", row.id] })}
                        onEnd={more?.loadMore}
                        selected={maySome("operate") ? selected : undefined}
                        onSelect={setSelected}
                    />
                </section>
            )}
        </>
    );
}

interface NewestProps {
    selection: Selection;
    list: InvocationList;
    explainsEmpty: boolean;
}

export function NewestList({ selection, list, explainsEmpty }: NewestProps) {
    const t = messages.value.invocations;
    const { resource, rows, hasMore, hasGaps, endsEarly, timedOut, keepLooking } = list;
    const hasCompleted = selection.filter === "all" || isByResult(selection.filter);
    const table = (empty: preact.ComponentChildren) => (
        <Rows
            key="rows"
            rows={rows}
            columns={invocationColumns({ duration: hasCompleted ? "completed" : undefined })}
            onChange={resource.reload}
            more={hasMore ? list : undefined}
            empty={empty}
        />
    );
    if (timedOut !== null) {
        return (
            <Note
                tone="amber"
                action={
                    <Button look="small" onClick={keepLooking}>
                        {t.keepLooking}
                    </Button>
                }
            >
                {t.timeout(timedOut)}
            </Note>
        );
    }
    return (
        <Loaded resource={resource} placeholder={table(null)}>
            {({ isPartial, isLive, complete, total }) => (
                <div class="stack">
                    {!isLive && <Age of={resource} />}
                    {!complete && <Note>{t.incomplete}</Note>}
                    {hasGaps && <Note>{t.gaps}</Note>}
                    {(isPartial || (endsEarly && total === undefined)) && (
                        <Note>
                            {total === undefined ? t.partial(rows?.length ?? 0) : t.partialOf(rows?.length ?? 0, total)}
                        </Note>
                    )}
                    {table(
                        explainsEmpty && complete && !isPartial && !endsEarly && <NothingFound selection={selection} />,
                    )}
                    {isLive && rows && !hasMore && <Forgotten shown={rows.length} total={total} />}
                </div>
            )}
        </Loaded>
    );
}

interface ArrangedProps {
    selection: Selection;
    sort: Sort;
    list: Previewed<Arranged>;
    explainsEmpty: boolean;
}

export function ArrangedList({ selection, sort, list, explainsEmpty }: ArrangedProps) {
    const t = messages.value.everyday;
    const columns = invocationColumns({ duration: "all" });
    const table = (rows: Summary[] | undefined, empty: preact.ComponentChildren) => (
        <Rows key="rows" rows={rows} columns={columns} onChange={list.reload} empty={empty} />
    );
    return (
        <Loaded resource={list} placeholder={table(undefined, null)}>
            {({ rows, isCut, searched }) => {
                const coversAll = list.covered === null && searched === null;
                return (
                    <div class="stack">
                        {searched === null ? (
                            <Coverage of={list}>
                                {isCut && t.firstOnly(rows.length)} {t.explained[sort]}{" "}
                                {selection.endedSince > 0 && t.counted}
                            </Coverage>
                        ) : (
                            <Note>{t.coversSearched(searched)}</Note>
                        )}
                        {table(rows, explainsEmpty && coversAll && <NothingFound selection={selection} />)}
                    </div>
                );
            }}
        </Loaded>
    );
}

/** Below the last row: the server lists only the newest invocations. */
function Forgotten({ shown, total = 0 }: { shown: number; total?: number }) {
    const t = messages.value.invocations;
    if (shown >= total) return null;
    return (
        <Note>
            {t.latestOf(formatNumber(shown), formatNumber(total))}{" "}
            <Link class="link" to={["sql"]}>
                {t.findOlder}
            </Link>
        </Note>
    );
}

function NothingFound({ selection }: { selection: Selection }) {
    const t = messages.value.invocations;
    const { filter } = selection;
    const isFiltered = isNarrowed(selection);
    return (
        <section class="card">
            <Empty
                icon="invocations"
                isFiltered
                title={isFiltered ? t.emptyFiltered : t.empty[filter]}
                text={!isFiltered && filter === "all" ? t.emptyText : undefined}
            >
                {filter === "attention" && (
                    <Button onClick={() => setQuery({ status: "failed" })}>
                        {messages.value.incidents.view.failed}
                    </Button>
                )}
                {isFiltered || filter !== "all" ? (
                    <Button onClick={() => navigate(to(["invocations"]), { replace: true })}>{t.clear}</Button>
                ) : (
                    <Link class="button" to={["services"]}>
                        {messages.value.frame.pages.services}
                    </Link>
                )}
            </Empty>
        </section>
    );
}
