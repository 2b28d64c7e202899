/** The runners that are connected under one name, with one row for each tunnel. */
import { Badge, Empty, Note, Time, type Tone } from "../../components/basics";
import { Loaded } from "../../components/loaded";
import { lastLeft } from "../../components/reason";
import { type Column, Table } from "../../components/table";
import { type Runner, startCommand, useRunners } from "../../data/runners";
import { messages } from "../../i18n";
import { formatNumber, parseTime } from "../../lib/format";
import { shorten } from "../../lib/text";

/** The other problems appear on hover. */
const shownProblems = 3;
const tones: Record<Runner["state"], Tone> = {
    ready: "green",
    starting: "accent",
    silent: "amber",
    draining: "grey",
    unusable: "red",
};

export function RunnersCard({ name }: { name: string }) {
    const t = messages.value.runners;
    const resource = useRunners();
    const found = resource.data?.names.find((found) => found.name === name);
    const none = (
        <Empty
            icon="warning"
            title={t.noneOf(name)}
            text={t.noneOfText(lastLeft(found?.left_at))}
            command={startCommand(name)}
        />
    );
    return (
        <section class="card" aria-label={t.title}>
            <header>
                <h2>{t.title}</h2>
                {resource.data?.complete === false && <span class="muted">{t.incomplete}</span>}
            </header>
            <Loaded resource={resource} placeholder={<List />}>
                {() => (found?.runners.length ? <List runners={found.runners} /> : none)}
            </Loaded>
        </section>
    );
}

function List({ runners }: { runners?: Runner[] }) {
    const t = messages.value.runners;
    // Two tunnels can have the same runner and node.
    const rows = runners?.map((runner, index) => ({ ...runner, key: String(index) }));
    const notes = new Set(runners?.flatMap(({ id, problem }) => (problem ? t.problem(shorten(id), problem) : [])));
    return (
        <>
            {notes.size > 0 && (
                <div class="body stack">
                    {[...notes].slice(0, shownProblems).map((text) => (
                        <Note key={text} tone="amber">
                            {text}
                        </Note>
                    ))}
                </div>
            )}
            <Table label={t.title} columns={columns()} rows={rows} keyOf={({ key }) => key} />
        </>
    );
}

function columns(): Column<Runner & { key: string }>[] {
    const { runners: t, invocations, operate } = messages.value;
    const state = ({ state, problem }: Runner) => (
        <span title={problem ?? undefined}>
            <Badge tone={tones[state]}>{t.states[state] ?? state}</Badge>
        </span>
    );
    const attempts = ({ running, slots }: Runner) => t.ofSlots(formatNumber(running), formatNumber(slots));
    const rest = "minmax(0, 1fr)";
    return [
        { title: t.runner, width: rest, narrow: rest, cell: ({ id }) => <strong title={id}>{id}</strong> },
        { title: invocations.status, width: "128px", narrow: "92px", cell: state },
        { title: t.attempts, width: "120px", narrow: "104px", align: "end", cell: attempts },
        { title: operate.node, width: "72px", cell: ({ node }) => node },
        { title: t.connected, width: "104px", align: "end", cell: (row) => <Time at={parseTime(row.connected_at)} /> },
    ];
}
