/** The runs of a schedule that were started on request. Its history has only the scheduled times. */
import { Loaded } from "../../components/loaded";
import { invocationColumns } from "../../components/status";
import { Table } from "../../components/table";
import { type Schedule, useTriggered } from "../../data/schedules";
import { messages } from "../../i18n";

export function TriggeredRuns({ schedule }: { schedule: Schedule }) {
    const t = messages.value.schedules;
    const runs = useTriggered(schedule);
    if (!runs.data?.length && !runs.error) return null;
    return (
        <section class="card" aria-label={t.triggeredRuns}>
            <header class="wrap">
                <h2>{t.triggeredRuns}</h2>
                <span class="muted">{t.triggeredText}</span>
            </header>
            <Loaded resource={runs}>
                {(rows) => (
                    <Table
                        label={t.triggeredRuns}
                        columns={invocationColumns()}
                        rows={rows}
                        keyOf={({ id }) => id}
                        linkTo={({ id }) => ({ to: ["invocations", id] })}
                    />
                )}
            </Loaded>
        </section>
    );
}
