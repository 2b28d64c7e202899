/** What still runs on a deployment, and the way to other ones. */
import { useEffect, useState } from "preact/hooks";
import { Button, Note, Time } from "../../components/basics";
import { Icon } from "../../components/icon";
import { JobProgress } from "../../components/job";
import { describeError } from "../../components/loaded";
import type { Remaining } from "../../data/deployments";
import { isActive, moveFrom } from "../../data/jobs";
import type { Share } from "../../data/traffic";
import { messages } from "../../i18n";
import { formatNumber, formatTime, parseTime } from "../../lib/format";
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
    return (
        <section class="card" aria-label={t.unfinished}>
            <header class="wrap">
                <h2>{t.unfinished}</h2>
                <span class="muted">{remaining.data && t.counted(formatTime(remaining.at))}</span>
                <span class="push" />
                <Button
                    look="quiet small"
                    icon="refresh"
                    label={t.countAgain}
                    disabled={remaining.loading}
                    onClick={remaining.reload}
                />
                {total > 0 && (
                    <Link class="button small" to={["invocations"]} query={{ deployment }}>
                        {messages.value.invocations.title}
                    </Link>
                )}
                {targets.length > 0 && total > 0 && (
                    <Button look="small" disabled={isMoving} onClick={() => setAsking(true)}>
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
                        {isDrained ? t.canBeRemoved : t.nothingRuns}
                    </div>
                )}
                {rows && rows.length > 0 && <Counts rows={rows} />}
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
