/** The queues behind pauses. They need attention, although none of their invocations has failed. */
import type { PausedQueue } from "../data/pauses";
import { messages } from "../i18n";
import { formatDateTime, parseTime } from "../lib/format";
import { Link } from "../lib/router";
import { Badge, Prose } from "./basics";
import { HeldBy } from "./pauses";
import { ScopeTag } from "./status";

const shownQueues = 4;

export function PausedQueues({ queues }: { queues: PausedQueue[] }) {
    if (queues.length === 0) return null;
    return (
        <ul class="incidents">
            {queues.slice(0, shownQueues).map((queue) => (
                <Queue key={JSON.stringify([queue.rule?.pattern, queue.subject])} {...queue} />
            ))}
            {queues.length > shownQueues && (
                <li class="calm">{messages.value.limits.held.more(queues.length - shownQueues)}</li>
            )}
        </ul>
    );
}

function Queue({ blocker, subject: { service, key, scope }, count, isSample, rule }: PausedQueue) {
    const { incidents, limits, repair } = messages.value;
    const until = rule?.paused ? null : parseTime(rule?.closed_until);
    return (
        <li class="incident">
            <div>
                <div class="row wrap">
                    <Link class="link" to={["invocations"]} query={{ service, key, scope, status: "active" }}>
                        {!rule && <ScopeTag scope={scope} />}
                        <strong>
                            <HeldBy blocker={blocker} />
                        </strong>
                    </Link>
                    <Badge tone="amber">{isSample ? limits.held.atLeast(count) : incidents.waiting(count)}</Badge>
                </div>
                {rule?.description && <p class="cause">{rule.description}</p>}
                <p class="muted">
                    {until === null ? limits.held.untilResumed : limits.held.until(formatDateTime(until))}{" "}
                    <Prose text={limits.held.status} />
                </p>
            </div>
            {rule && (
                <Link class="button" to={["limits"]}>
                    {repair.openLimits}
                </Link>
            )}
        </li>
    );
}
