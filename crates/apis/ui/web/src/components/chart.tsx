/** Measures over time, with a mark below the axis for each release. */
import type { Figures, Point } from "../data/figures";
import type { Release } from "../data/traffic";
import { messages } from "../i18n";
import { formatTime } from "../lib/format";
import "./chart.css";

const width = 600;
const height = 100;
const colours = 6;
/** Lines with fewer points are hard to see, so they get dots. */
const shortLine = 10;

/** The class that gives the history at an index its colour. */
export const seriesClass = (index: number) => `series-${index % colours}`;

export interface Series {
    name: string;
    /** The classes for its colour and its pattern. */
    look: string;
    lines: Point[][];
}

interface ChartProps {
    title: string;
    subtitle: string;
    figures: Pick<Figures, "from" | "to" | "period_ms">;
    series: Series[];
    format: (value: number) => string;
    releases?: (Release & { name: string })[];
}

export function Chart({ title, subtitle, figures, series, format, releases = [] }: ChartProps) {
    const t = messages.value;
    const [from, to] = [Date.parse(figures.from), Date.parse(figures.to)];
    const points = series.flatMap(({ name, lines }) => lines.flat().map((point) => ({ name, ...point })));
    const max = points.reduce((max, { value }) => Math.max(max, value), 0);
    const x = (at: number) => ((at - from) / Math.max(to - from, 1)) * width;
    // A value stands at the end of its period, so that the effect of a release comes after its mark.
    const endOf = (at: number) => x(Math.min(at + figures.period_ms, to));
    const place = ({ at, value }: Point) => `${endOf(at).toFixed(1)} ${(height * (1 - value / (max || 1))).toFixed(1)}`;
    // A line without length is a dot, which keeps its shape when the chart is stretched.
    const dots = (lines: Point[][]) =>
        lines
            .filter((line) => line.length < shortLine)
            .flat()
            .filter(({ value }) => value > 0)
            .map((point) => `M${place(point)}h0`);
    const periods = new Map<number, string>();
    for (const { at, name, value } of points)
        if (value > 0) periods.set(at, `${periods.get(at) ?? formatTime(at)}\n${name}: ${format(value)}`);
    return (
        <figure class="chart">
            <figcaption>
                <strong>{title}</strong> <span class="muted">{subtitle}</span>
            </figcaption>
            <div class="values" aria-hidden="true">
                <span>{max > 0 && format(max)}</span>
                <span>0</span>
            </div>
            <svg
                viewBox={`0 0 ${width} ${height}`}
                preserveAspectRatio="none"
                role="img"
                aria-label={t.figures.chart(title, format(max))}
            >
                <path class="rule" d={`M0 0H${width}M0 ${height / 2}H${width}M0 ${height}H${width}`} />
                {[...periods].map(([at, text]) => (
                    <rect key={at} x={x(at)} width={endOf(at) - x(at)} height={height}>
                        <title class="lines">{text}</title>
                    </rect>
                ))}
                {series.map(({ look, lines }, index) => (
                    <g key={index} class={look}>
                        <path d={lines.map((line) => `M${line.map(place).join("L")}`).join("")} />
                        <path class="dots" d={dots(lines).join("")} />
                    </g>
                ))}
            </svg>
            <div class="marks" aria-hidden="true">
                {releases.map(({ at, kind, name }, index) => (
                    <span
                        key={index}
                        style={{ left: `${(100 * x(Date.parse(at))) / width}%` }}
                        title={`${formatTime(Date.parse(at))} ${t.traffic.releases[kind]}: ${name}`}
                    >
                        <ReleaseMark kind={kind} />
                    </span>
                ))}
            </div>
            <div class="times" aria-hidden="true">
                <span>{formatTime(from)}</span>
                <span>{formatTime(to)}</span>
            </div>
        </figure>
    );
}

/** Stays outside of the plot, where a line would look like a measurement. */
export function ReleaseMark({ kind }: { kind: Release["kind"] }) {
    return <i class={`release ${kind}`} />;
}
