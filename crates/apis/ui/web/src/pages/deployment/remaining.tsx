/** What still runs on a deployment, and the way to other ones. */
import { useEffect, useState } from "preact/hooks";
import { Age } from "../../components/age";
import { Button, Note, Time } from "../../components/basics";
import { Icon } from "../../components/icon";
import { JobProgress } from "../../components/job";
import { describeError } from "../../components/loaded";
import type { Remaining } from "../../data/deployments";
import { isActive, moveFrom } from "../../data/jobs";
import { isLimited } from "../../data/session";
import type { Share } from "../../data/traffic";
import { messages } from "../../i18n";
import { formatNumber, parseTime } from "../../lib/format";
import type { Resource } from "../../lib/resource";
import { Link } from "../../lib/router";
import { MoveDialog } from "./move-dialog";

interface RemainingProps {
    deployment: string;
    remaining: Resource<Remaining[]>;
    /** It receives no new invocations, and a fresh count has found nothing that needs it. */
    isDrained: boolean;
    /** The deployments to which its invocations can move. */
    targets: Share[];
}

export function RemainingCard({ deployment, remaining, isDrained, targets }: RemainingProps) {
    const t = messages.value.deployments;
    const move = moveFrom(deployment).value;
    const rows = remaining.data?.filter((row) => row.deployment === deployment);
    const total = rows?.reduce((sum, row) => sum + row.count, 0) ?? 0;
    const isMoving = isActive(move);
    const [isAsking, setAsking] = useState(false);
    useEffect(() => {
        if (move && !isMoving) remaining.reload();
    }, [isMoving ? null : move]);
    const nothingNow = isDrained ? t.canBeRemoved : t.nothingRuns;
    const nothing = remaining.freshness === "current" ? nothingNow : t.nothingRan;
    return (
        <section class="card" aria-label={t.unfinished}>
            <header class="wrap">
                <h2>{t.unfinished}</h2>
                <span class="push" />
                {total > 0 && (
                    <Link class="button small" to={["invocations"]} query={{ deployment }}>
                        {messages.value.invocations.title}
                    </Link>
                )}
                {targets.length > 0 && total > 0 && (
                    <Button look="small" needs="operate" disabled={isMoving} onClick={() => setAsking(true)}>
                        {messages.value.jobs.move}
                    </Button>
                )}
            </header>
            <div class="body stack">
                {remaining.error && <Note tone="red">{t.notCounted(describeError(remaining.error))}</Note>}
                {!rows && !remaining.error && <span class="muted">{messages.value.overview.counting}</span>}
                {rows?.length === 0 && (
                    <div class="row muted">
                        <Icon name="check" />
                        {nothing}
                    </div>
                )}
                {rows && rows.length > 0 && <Counts rows={rows} />}
                {isLimited() && <span class="muted">{messages.value.session.onlyCovered}</span>}
                <Age of={remaining} text={t.counted} />
                {move && <JobProgress job={move} />}
            </div>
            {isAsking && <MoveDialog from={deployment} targets={targets} onClose={() => setAsking(false)} />}
        </section>
    );
}

function Counts({ rows }: { rows: Remaining[] }) {
    const t = messages.value;
    const oldest = rows.map((row) => row.oldest).sort()[0];
    return (
        <dl class="facts">
            {rows.map(({ status, count }) => (
                <div key={status}>
                    <dt>{t.status[status]}</dt>
                    <dd class="count-fact">{formatNumber(count)}</dd>
                </div>
            ))}
            <div>
                <dt>{t.deployments.oldest}</dt>
                <dd class="count-fact">
                    <Time at={parseTime(oldest)} />
                </dd>
            </div>
        </dl>
    );
}
