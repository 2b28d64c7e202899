/** All invocations, with filters and an order that are part of the address. */
import { Button, Chips } from "../../components/basics";
import { ChangeProgress } from "../../components/bulk-change";
import { PausedQueues } from "../../components/paused-queues";
import { PauseNotes } from "../../components/pauses";
import { isArranged, useArranged } from "../../data/arranged";
import { type Filter, useFilterCounts, useInvocationList } from "../../data/invocation-list";
import { usePausedQueues } from "../../data/pauses";
import { useServices } from "../../data/services";
import { maySome } from "../../data/session";
import { messages } from "../../i18n";
import { Link, query, setQuery } from "../../lib/router";
import { AllMatching } from "./all-matching";
import { Filters, filters, isNarrowed, selectionOf, sortOf } from "./filters";
import { ArrangedList, NewestList } from "./lists";
import { StartCard } from "./start-card";
import "./invocations.css";

export function InvocationsPage() {
    const t = messages.value.invocations;
    const selection = selectionOf(query.value);
    const sort = sortOf(query.value);
    const showsNewest = !isArranged(selection, sort);
    const list = useInvocationList(selection, showsNewest);
    const arranged = useArranged(selection, sort);
    const isWhole = arranged.covered === null && arranged.data?.searched === null && !arranged.data.isCut;
    const start = query.value.get("start");
    const countListed = useFilterCounts(selection, isWhole ? arranged.data?.rows.length : list.resource.data?.total);
    const queues = usePausedQueues().filter(
        ({ subject }) => !selection.service || subject.service === selection.service,
    );
    // A queue is counted as a whole, so other filters cannot narrow it.
    const held = isNarrowed({ ...selection, service: "" }) ? 0 : queues.reduce((sum, { count }) => sum + count, 0);
    const showsQueues = selection.filter === "attention" && held > 0;
    const countOf = (filter: Filter) =>
        filter === "attention" && held > 0 ? held + (countListed(filter) ?? 0) : countListed(filter);
    const { byKey } = messages.value;
    const type = useServices().data?.find(({ name }) => name === selection.service)?.ty;
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{t.title}</h1>
                    {type === "Workflow" && <div class="status-line muted">{byKey.withSignals}</div>}
                </div>
                <div class="row wrap">
                    {maySome("call") && (
                        <Button look="primary" icon="play" onClick={() => setQuery({ start: "1" })}>
                            {t.start}
                        </Button>
                    )}
                    {type && type !== "Service" && (
                        <Link
                            class="button"
                            to={["services", selection.service, "keys"]}
                            query={{ scope: selection.scope }}
                        >
                            {type === "Workflow" ? byKey.runs : byKey.objects}
                        </Link>
                    )}
                    <AllMatching
                        selection={selection}
                        rows={showsNewest ? list.rows : arranged.data?.rows}
                        isWhole={showsNewest ? list.isWhole : isWhole}
                    />
                </div>
            </header>
            {start !== null && <StartCard target={start} place={selection} />}
            <div class="filters">
                <Chips
                    label={t.filter}
                    value={selection.filter}
                    choices={filters.map((value) => ({ value, label: t.filters[value], count: countOf(value) }))}
                    onChange={(status) => setQuery({ status: status === "all" ? null : status })}
                />
                <Filters selection={selection} sort={sort} />
            </div>
            {(selection.service || selection.filter === "paused") && <PauseNotes service={selection.service} />}
            {showsQueues && (
                <section class="card">
                    <PausedQueues queues={queues} />
                </section>
            )}
            <ChangeProgress />
            {showsNewest ? (
                <NewestList
                    key={JSON.stringify(selection)}
                    selection={selection}
                    list={list}
                    explainsEmpty={!showsQueues}
                />
            ) : (
                <ArrangedList
                    key={JSON.stringify([selection, sort])}
                    selection={selection}
                    sort={sort}
                    list={arranged}
                    explainsEmpty={!showsQueues}
                />
            )}
        </>
    );
}
