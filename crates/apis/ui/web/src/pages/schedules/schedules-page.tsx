/** All schedules, with their next and last run. */
import { useState } from "preact/hooks";
import { Badge, Button, Empty, Time } from "../../components/basics";
import { Loaded } from "../../components/loaded";
import { Target } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { type Schedule, hasNoRunLeft, targetOf, useSchedules } from "../../data/schedules";
import { useServices } from "../../data/services";
import { messages } from "../../i18n";
import { parseTime } from "../../lib/format";
import { NewDialog } from "./new-dialog";
import { RunBadge, timesOf } from "./texts";

export function SchedulesPage() {
    const t = messages.value.schedules;
    const schedules = useSchedules();
    const [isAdding, setAdding] = useState(false);
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{t.title}</h1>
                    <p class="muted">{t.text}</p>
                </div>
                <Button look="primary" needs="operate" onClick={() => setAdding(true)}>
                    {t.add}
                </Button>
            </header>
            {isAdding && <NewDialog onClose={() => setAdding(false)} />}
            <Loaded resource={schedules} placeholder={<List schedules={undefined} />}>
                {(data) => (data.length > 0 ? <List schedules={data} /> : <None />)}
            </Loaded>
        </>
    );
}

function None() {
    const t = messages.value.schedules;
    const services = useServices().data ?? [];
    // A handler without a key needs nothing else.
    const service = services.find(({ ty }) => ty === "Service");
    const target = service ? `${service.name}/${service.handlers[0]?.name}` : "Greeter/greet";
    return (
        <section class="card">
            <Empty
                icon="clock"
                isFiltered
                title={t.none}
                text={t.noneText}
                command={`abide schedules set daily ${target} --cron '0 9 * * *'`}
            />
        </section>
    );
}

function List({ schedules }: { schedules: Schedule[] | undefined }) {
    return (
        <section class="card">
            <Table
                label={messages.value.schedules.title}
                columns={columns()}
                rows={schedules}
                keyOf={({ name }) => name}
                linkTo={({ name }) => ({ to: ["schedules", name] })}
            />
        </section>
    );
}

function columns(): Column<Schedule>[] {
    const t = messages.value.schedules;
    return [
        {
            title: t.name,
            width: "minmax(120px, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ name }) => <strong title={name}>{name}</strong>,
        },
        { title: t.handler, width: "minmax(160px, 2fr)", cell: (schedule) => <Target target={targetOf(schedule)} /> },
        {
            title: t.times,
            width: "minmax(160px, 2fr)",
            cell: (schedule) => <span title={timesOf(schedule)}>{timesOf(schedule)}</span>,
        },
        { title: t.nextRun, width: "128px", narrow: "108px", cell: (schedule) => <NextRun schedule={schedule} /> },
        {
            title: t.lastRun,
            width: "112px",
            cell: ({ last_run }) => (last_run ? <RunBadge run={last_run} /> : <span class="muted">–</span>),
        },
    ];
}

function NextRun({ schedule }: { schedule: Schedule }) {
    const t = messages.value.schedules;
    const { paused, note, problem, next_run_at } = schedule;
    if (hasNoRunLeft(schedule)) return <Badge>{t.noRunLeft}</Badge>;
    if (paused)
        return (
            <span title={note}>
                <Badge tone="amber">{t.paused}</Badge>
            </span>
        );
    if (problem)
        return (
            <span title={problem}>
                <Badge tone="red">{t.blocked}</Badge>
            </span>
        );
    return next_run_at ? <Time at={parseTime(next_run_at)} /> : <Badge>{t.ended}</Badge>;
}
