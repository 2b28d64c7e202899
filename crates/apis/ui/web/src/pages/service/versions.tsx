/** Counts the invocations of each code version on demand, so that users know when a branch can go. */
import { useState } from "preact/hooks";
import { Badge, Button } from "../../components/basics";
import { Loaded } from "../../components/loaded";
import { type Column, Table } from "../../components/table";
import { isLimited } from "../../data/session";
import { type VersionCounts, countVersions } from "../../data/versions";
import { messages } from "../../i18n";
import { formatNumber, formatTime } from "../../lib/format";
import { useResource } from "../../lib/resource";

export function VersionsCard({ service, registered }: { service: string; registered: number }) {
    const { versions: t, deployments } = messages.value;
    const [isWanted, setWanted] = useState(false);
    const counts = useResource(isWanted ? `versions:${service}` : null, (signal) => countVersions(service, signal));
    return (
        <section class="card" aria-label={t.title}>
            <header class="wrap">
                <h2>{t.title}</h2>
                <span class="muted">{counts.data && deployments.counted(formatTime(counts.at))}</span>
                <span class="push" />
                <Button look="small" busy={counts.loading} onClick={isWanted ? counts.reload : () => setWanted(true)}>
                    {isWanted ? deployments.countAgain : t.count}
                </Button>
            </header>
            <p class="body muted">
                {t.explanation} {isLimited() && t.limited}
            </p>
            <Loaded resource={counts}>{(counted) => <Counts counted={counted} registered={registered} />}</Loaded>
        </section>
    );
}

function Counts({ counted, registered }: { counted: VersionCounts[]; registered: number }) {
    const t = messages.value.versions;
    const rows = [...counted];
    if (!rows.some(({ version }) => version === registered)) {
        rows.push({ version: registered, unfinished: 0, failed: 0, succeeded: 0 });
    }
    rows.sort((a, b) => a.version - b.version);
    const count = (field: "unfinished" | "failed" | "succeeded"): Column<VersionCounts> => ({
        title: t[field],
        width: "104px",
        align: "end",
        cell: (row) => formatNumber(row[field]),
    });
    const columns: Column<VersionCounts>[] = [
        {
            title: t.version,
            width: "minmax(0, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ version }) => (
                <span class="row">
                    <strong>{version}</strong>
                    {version === registered && <Badge tone="green">{t.registered}</Badge>}
                </span>
            ),
        },
        { ...count("unfinished"), narrow: "80px" },
        { ...count("failed"), narrow: "56px" },
        count("succeeded"),
    ];
    return <Table label={t.title} columns={columns} rows={rows} keyOf={({ version }) => String(version)} />;
}
