/** Whether the system is busy, and whether it fails: the calls, failures and latency of all services over time. */
import { Chips, Note } from "../../components/basics";
import { Chart } from "../../components/chart";
import { Loaded } from "../../components/loaded";
import { type Counts, type Overall, formatQuantile, linesOf, ranges, useOverall } from "../../data/figures";
import { messages } from "../../i18n";
import { formatCount, formatDuration } from "../../lib/format";
import { Link, query, setQuery } from "../../lib/router";

export function ResultsCard() {
    const t = messages.value.figures;
    const range = ranges.find((range) => range === query.value.get("last")) ?? "1h";
    const overall = useOverall(range);
    return (
        <section class="card figures results" aria-label={t.title}>
            <header class="wrap">
                <h2>{t.title}</h2>
                <div class="push">
                    <Chips
                        label={t.range}
                        value={range}
                        choices={ranges.map((value) => ({ value, label: t.ranges[value] }))}
                        onChange={(last) => setQuery({ last })}
                    />
                </div>
            </header>
            <Loaded resource={overall} placeholder={<div class="body waiting" aria-busy="true" />}>
                {(data) => <Content overall={data} />}
            </Loaded>
        </section>
    );
}

function Content({ overall }: { overall: Overall }) {
    const { figures: t, everyday } = messages.value;
    const { total, period_ms: period } = overall;
    const now = Date.parse(overall.to);
    const lastFull = (Math.floor(now / period) - 1) * period;
    const rate = overall.periods.find(({ at }) => Date.parse(at) === lastFull)?.succeeded ?? 0;
    const line = (measure: keyof Counts, look: string) => ({
        name: t[measure],
        look,
        lines: linesOf(overall, measure, period, now),
    });
    const link = (parameters: Record<string, string>, text: string) => (
        <Link class="link" to={["invocations"]} query={{ ...parameters, ended: overall.from }}>
            {text}
        </Link>
    );
    const per = t.per(formatDuration(period));
    const duration = (ms: number | null) => (ms === null ? "–" : formatQuantile(ms, total));
    return (
        <div class="body stack">
            {!overall.complete && <Note tone="amber">{t.incomplete}</Note>}
            {overall.retained_only && <p class="muted">{everyday.retainedOnly}</p>}
            {overall.periods.length === 0 ? (
                <p class="muted">{t.none}</p>
            ) : (
                <div class="charts">
                    <div>
                        <p class="total">
                            {link({ status: "succeeded" }, everyday.succeeded(total.succeeded))}{" "}
                            <span class="muted">{everyday.rate(rate, formatDuration(period))}</span>
                        </p>
                        <Chart
                            title={t.succeeded}
                            subtitle={per}
                            figures={overall}
                            series={[line("succeeded", "series-0")]}
                            format={formatCount}
                        />
                    </div>
                    <div>
                        <p class="total">
                            {link({ status: "failed" }, everyday.failed(total.failed))}{" "}
                            {total.failed_attempts > 0 && (
                                <span class="muted">{everyday.failedAttempts(total.failed_attempts)}</span>
                            )}
                        </p>
                        <Chart
                            title={t.failed}
                            subtitle={total.failed_attempts > 0 ? everyday.withAttempts(per) : per}
                            figures={overall}
                            series={[line("failed", "series-failed"), line("failed_attempts", "series-1 dashed")]}
                            format={formatCount}
                        />
                    </div>
                    <div>
                        <p class="total">
                            {link({ sort: "slowest" }, everyday.slowest(duration(total.p99_ms)))}{" "}
                            <span class="muted">{everyday.median(duration(total.p50_ms))}</span>
                        </p>
                        <Chart
                            title={t.latency}
                            subtitle={t.percentiles}
                            figures={overall}
                            series={[line("p50_ms", "series-0"), line("p99_ms", "series-0 dashed")]}
                            format={formatDuration}
                        />
                    </div>
                </div>
            )}
        </div>
    );
}
