/**
 * Maps times to positions between 0 and 1, and folds long waits.
 *
 * A run that sleeps for a day between two steps of a second would otherwise show two dots. Busy time
 * keeps its proportions; each folded wait takes a small fixed width.
 */
export interface Span {
    from: number;
    to: number;
}

export interface Segment extends Span {
    start: number;
    end: number;
    folded: boolean;
}

export interface TimeScale {
    segments: Segment[];
    position: (time: number) => number;
}

const foldedWidth = 0.07;
const maxFolded = 0.5;
/** Shorter waits are legible beside the steps. */
const minFoldedTime = 8000;
const maxMargin = 500;

/** `busy` are the times that must stay legible. */
export function timeScale(whole: Span, busy: Span[], fold: boolean): TimeScale {
    const folds = fold ? waits(whole, busy) : [];
    const width = Math.min(foldedWidth, maxFolded / Math.max(folds.length, 1));
    const foldedTime = folds.reduce((sum, { from, to }) => sum + to - from, 0);
    const time = Math.max(whole.to - whole.from - foldedTime, 1);
    const perMillisecond = (1 - width * folds.length) / time;
    const segments: Segment[] = [];
    let from = whole.from;
    let start = 0;
    const add = (to: number, folded: boolean) => {
        const end = start + (folded ? width : (to - from) * perMillisecond);
        segments.push({ from, to, start, end, folded });
        from = to;
        start = end;
    };
    for (const wait of folds) {
        add(wait.from, false);
        add(wait.to, true);
    }
    add(Math.max(whole.to, from + 1), false);
    const position = (at: number) => {
        const segment = segments.find(({ to }) => at <= to) ?? segments.at(-1);
        if (!segment) return 0;
        const share = (at - segment.from) / Math.max(segment.to - segment.from, 1);
        return segment.start + Math.min(Math.max(share, 0), 1) * (segment.end - segment.start);
    };
    return { segments, position };
}

/** Gaps between busy times that are long compared with the whole, less a margin on both sides. */
function waits(whole: Span, busy: Span[]): Span[] {
    const sorted = [...busy].sort((a, b) => a.from - b.from);
    const gaps: Span[] = [];
    let at = whole.from;
    for (const { from, to } of [...sorted, { from: whole.to, to: whole.to }]) {
        if (from > at) gaps.push({ from: at, to: from });
        at = Math.max(at, to);
    }
    const long = Math.max(minFoldedTime, (whole.to - whole.from) * 0.12);
    // Without anything before or after it, a wait is all there is to see.
    const isBusy = sorted.some(({ from, to }) => to > from) || sorted.length > 3;
    const folded = isBusy ? gaps.filter(({ from, to }) => to - from > long) : [];
    const rest = whole.to - whole.from - folded.reduce((sum, { from, to }) => sum + to - from, 0);
    const margin = Math.min(Math.max(rest * 0.1, 100), maxMargin);
    return folded.map(({ from, to }) => ({ from: from + margin, to: to < whole.to ? to - margin : to }));
}

const steps = [
    1, 2, 5, 10, 20, 50, 100, 200, 500, 1e3, 2e3, 5e3, 1e4, 2e4, 3e4, 6e4, 12e4, 3e5, 6e5, 18e5, 36e5, 108e5, 216e5,
    432e5, 864e5,
];

export interface Tick {
    position: number;
    /** Milliseconds since the start, or since the tick before that is not relative. */
    time: number;
    isRelative: boolean;
}

/**
 * Round times, far enough apart for their labels.
 *
 * After a fold of 22 hours, every tick would read "22 h". So those after the first one count from there.
 */
export function ticks({ segments }: TimeScale, origin: number, minDistance: number): Tick[] {
    const found: Tick[] = [];
    const folds = segments.filter((segment) => segment.folded).map(({ start, end }) => (start + end) / 2);
    const isFree = (position: number) =>
        position - (found.at(-1)?.position ?? -1) >= minDistance * 0.9 &&
        folds.every((fold) => Math.abs(fold - position) >= minDistance * 0.7);
    for (const { from, to, start, end, folded } of segments) {
        if (folded || to <= from) continue;
        const perTick = ((to - from) / (end - start)) * minDistance;
        const step = steps.find((step) => step >= perTick) ?? Math.ceil(perTick / 864e5) * 864e5;
        // Labels have two units, so they hide steps that are much shorter than the time itself.
        const isRelative = from - origin > step * 60;
        const base = isRelative ? from : origin;
        for (let time = Math.ceil((from - base) / step) * step; time <= to - base; time += step) {
            const position = start + ((time + base - from) / (to - from)) * (end - start);
            if (isRelative && time === 0) {
                if (isFree(position)) found.push({ position, time: from - origin, isRelative: false });
            } else if (isFree(position)) found.push({ position, time, isRelative });
        }
    }
    return found;
}
