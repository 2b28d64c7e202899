/** What both pages of schedules say in the same way. */
import { Badge, type Tone } from "../../components/basics";
import type { Run, RunStatus, Schedule } from "../../data/schedules";
import { messages } from "../../i18n";
import { translateDuration } from "../../lib/format";

const tones: Record<RunStatus, Tone> = { running: "accent", succeeded: "green", failed: "red", skipped: "amber" };

export function RunBadge({ run: { status } }: { run: Run }) {
    return (
        <Badge tone={tones[status]} live={status === "running"}>
            {messages.value.schedules.runs[status]}
        </Badge>
    );
}

/** Such as `0 9 * * MON-FRI (Europe/Berlin)` or `every 1h`. */
export function timesOf({ cron, time_zone, interval }: Schedule): string {
    const t = messages.value.schedules;
    return interval ? t.every(translateDuration(interval)) : `${(cron ?? []).join(", ")} (${time_zone ?? "UTC"})`;
}
