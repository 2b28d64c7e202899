/** How many bytes each handler has received, and what they were. */
import { Note, Prose } from "../../components/basics";
import { type Column, Table } from "../../components/table";
import { type Total, sentByHandler } from "../../data/figures";
import { maxEagerState } from "../../data/state";
import { messages } from "../../i18n";
import { formatBytes, formatCount } from "../../lib/format";

type Row = ReturnType<typeof sentByHandler>[number];

const mean = (bytes: number, count: number) => Math.round(bytes / Math.max(count, 1));

export function SentCard({ totals }: { totals: Total[] }) {
    const t = messages.value.figures;
    const rows = sentByHandler(totals);
    if (rows.length === 0) return null;
    const state = Math.max(...rows.map((row) => mean(row.state_bytes, row.attempts)));
    const column = (
        title: string,
        value: (row: Row) => number,
        format: typeof formatBytes,
        narrow?: string,
    ): Column<Row> => ({
        title,
        width: "minmax(0, 112px)",
        narrow,
        align: "end",
        cell: (row) => (value(row) > 0 ? format(value(row)) : <span class="muted">0</span>),
    });
    const columns: Column<Row>[] = [
        {
            title: t.handler,
            width: "minmax(64px, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ handler }) => <strong>{handler}</strong>,
        },
        column(t.sent.total, (row) => row.sent_bytes, formatBytes, "72px"),
        column(t.sent.perAttempt, (row) => mean(row.sent_bytes, row.attempts), formatBytes, "80px"),
        column(t.sent.state, (row) => mean(row.state_bytes, row.attempts), formatBytes),
        column(t.sent.replays, (row) => row.replays, formatCount, "56px"),
        column(t.sent.perReplay, (row) => mean(row.replayed_bytes, row.replays), formatBytes),
        column(t.sent.largest, (row) => row.largest_journal_bytes, formatBytes),
    ];
    return (
        <section class="card" aria-label={t.sent.title}>
            <header>
                <h2>{t.sent.title}</h2>
            </header>
            {state > maxEagerState && (
                <div class="body">
                    <Note tone="amber">
                        <Prose text={messages.value.state.eager(formatBytes(state))} />
                    </Note>
                </div>
            )}
            <Table label={t.sent.title} columns={columns} rows={rows} keyOf={({ handler }) => handler} />
        </section>
    );
}
