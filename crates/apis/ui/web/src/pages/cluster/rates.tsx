/** The load of the whole cluster: the current values, and the last minutes as lines. */
import type { Sample } from "../../data/rates";
import { messages } from "../../i18n";
import { formatCount, formatDuration } from "../../lib/format";

const shown = ["invocations", "requests", "records", "append"] as const;

export function Rates({ samples }: { samples: readonly Sample[] }) {
    const t = messages.value.operate;
    const last = samples.at(-1);
    const text = (name: (typeof shown)[number]) => {
        if (!last) return "–";
        return name === "append" ? formatDuration(last.append) : formatRate(last[name]);
    };
    return (
        <dl class="card rates">
            {shown.map((name) => (
                <div key={name}>
                    <dt>{t.rates[name]}</dt>
                    <dd>
                        <strong>{text(name)}</strong>
                        <span class="muted">{last ? name !== "append" && t.perSecond : t.measuring}</span>
                    </dd>
                    <Line values={samples.map((sample) => sample[name])} />
                </div>
            ))}
        </dl>
    );
}

export const formatRate = (rate: number) => formatCount(rate < 10 ? Math.round(rate * 10) / 10 : Math.round(rate));

const width = 120;
const height = 32;
/** Fewer points take only the right part. */
const minPoints = 20;

/** A line from zero to the highest value. Fills from the right. */
function Line({ values }: { values: number[] }) {
    const max = Math.max(...values, 1e-9);
    const step = width / Math.max(values.length - 1, minPoints);
    const points = values.map((value, index) => {
        const x = width - (values.length - 1 - index) * step;
        return `${x.toFixed(1)},${(height - 2 - (value / max) * (height - 4)).toFixed(1)}`;
    });
    const first = width - (values.length - 1) * step;
    return (
        <dd class="line" aria-hidden="true">
            <svg viewBox={`0 0 ${width} ${height}`} preserveAspectRatio="none">
                {points.length > 1 && (
                    <>
                        <polygon points={`${first.toFixed(1)},${height} ${points.join(" ")} ${width},${height}`} />
                        <polyline points={points.join(" ")} vector-effect="non-scaling-stroke" />
                    </>
                )}
            </svg>
        </dd>
    );
}
