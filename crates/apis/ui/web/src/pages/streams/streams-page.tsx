/** The streams of one service. */
import { Age } from "../../components/age";
import { Badge, Empty, Time } from "../../components/basics";
import { Loaded } from "../../components/loaded";
import { type Column, Table } from "../../components/table";
import { type Stream, maxStreams, readablePath, useStreams } from "../../data/streams";
import { messages } from "../../i18n";
import { formatBytes, formatNumber, parseTime } from "../../lib/format";
import { useTitle } from "../../lib/text";

export function StreamsPage({ service }: { service: string }) {
    const t = messages.value;
    const streams = useStreams(service);
    useTitle(t.streams.of(service));
    return (
        <>
            <header class="page-header">
                <h1>{t.streams.of(service)}</h1>
            </header>
            <Loaded resource={streams} placeholder={<List service={service} streams={undefined} />}>
                {(found) => (
                    <div class="stack">
                        <List service={service} streams={found} />
                        <Age of={streams} text={t.deployments.counted}>
                            {found.length === maxStreams && t.streams.text(formatNumber(maxStreams))}
                        </Age>
                    </div>
                )}
            </Loaded>
        </>
    );
}

function List({ service, streams }: { service: string; streams: Stream[] | undefined }) {
    const t = messages.value.streams;
    return (
        <section class="card">
            {streams?.length === 0 ? (
                <Empty isFiltered title={t.none} text={t.noneText} command="abide streams enable SERVICE" />
            ) : (
                <Table
                    label={t.title}
                    columns={columns()}
                    rows={streams}
                    keyOf={({ scope, path }) => `${scope}:${path}`}
                    linkTo={({ scope, path }) => ({ to: ["streams", service, path], query: { scope } })}
                />
            )}
        </section>
    );
}

function columns(): Column<Stream>[] {
    const t = messages.value.streams;
    return [
        {
            title: t.stream,
            width: "minmax(160px, 3fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ path }) => <strong title={readablePath(path)}>{readablePath(path)}</strong>,
        },
        { title: t.scope, width: "minmax(80px, 1fr)", cell: ({ scope }) => scope ?? <span class="muted">–</span> },
        {
            title: messages.value.invocations.status,
            width: "96px",
            narrow: "96px",
            cell: ({ closed }) => <Badge tone={closed ? "grey" : "green"}>{closed ? t.closed : t.open}</Badge>,
        },
        { title: t.messages, width: "96px", align: "end", cell: (stream) => formatNumber(stream.messages) },
        { title: t.size, width: "96px", align: "end", cell: ({ size }) => formatBytes(size) },
        {
            title: t.changed,
            width: "136px",
            align: "end",
            cell: (stream) => <Time at={parseTime(stream.modified_at)} />,
        },
    ];
}
